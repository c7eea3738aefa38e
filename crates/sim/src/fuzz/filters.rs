//! Filter expressions of the Consul API.

pub(super) const SEEDS: [&str; 3] = [
    r#"Service.Meta["env"] == "pr\x6fd" and not (v1 in Service.Tags or Checks.Status != passing)"#,
    "ServiceName matches `^w.b$` or ServicePort == \"0x50\" and NodeMeta is not empty",
    "Weights.Passing != -1 and Tags not contains 1.5 and Proxy.Upstreams is empty and Connect.Native == false",
];

/// Checks that any text is refused in one line, or selects the opposite of its negation.
pub fn filters(bytes: &[u8]) {
    villein_agent::api::consul::verify_filter(bytes);
}
