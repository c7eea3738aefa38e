//! Texts that the console shows once the agent runs (agent.md 1.2).

use std::fmt::Write as _;
use villein_config::Settings;
use villein_model::text::escape;

/// The lines from `==> Serf agent running!` on.
pub(crate) fn text(settings: &Settings) -> String {
    format!("==> Serf agent running!\n{}", details(settings))
}

/// One line for each setting that the console shows.
pub(crate) fn details(settings: &Settings) -> String {
    let quoted = |text: &str| format!("'{text}'");
    let mut text = String::new();
    put(&mut text, "Node name", &quoted(&escape::line(&settings.node.name)));
    put(&mut text, "Bind addr", &quoted(&settings.bind_text));
    if let Some(advertise) = &settings.advertise_text {
        // Only this label is not padded, in every release of Serf.
        text.push_str("    Advertise addr: '");
        text.push_str(advertise);
        text.push_str("'\n");
    }
    put(&mut text, "RPC addr", &quoted(&settings.rpc_text));
    put(&mut text, "Encrypted", &settings.node.keyring.is_some().to_string());
    put(&mut text, "Snapshot", &settings.node.snapshot.to_string());
    put(&mut text, "Profile", &settings.profile_name);
    put(&mut text, "Runtime", &settings.runtime_name);
    put(&mut text, "Message Compression Enabled", &settings.node.compression.to_string());
    if let Some(discover) = &settings.discover {
        put(&mut text, "mDNS cluster", &escape::line(discover.cluster.as_bytes()));
    }
    text
}

fn put(text: &mut String, label: &str, value: &str) {
    writeln!(text, "    {label:>27}: {value}").expect("a String takes any text");
}
