//! The conformance suite for the event loop of the `villein` binary, which needs a process of its own.

#[test]
fn conformance() {
    villein_rt_smol::internal::claim_reactor();
    villein_host::conformance::all(villein_rt_smol::run);
}
