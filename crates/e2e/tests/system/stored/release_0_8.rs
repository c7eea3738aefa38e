//! The state directories of three voters of release 0.8.0, in `tests/released/0.8.0`, are opened whole.

use super::since_0_8::{Release, shared_tests};
use super::voters::Fixture;

const FIXTURE: Fixture = Fixture {
    version: "0.8.0",
    net: "127.59.0",
    store: "c0c410364ef5de1b",
    replicas: ["ea1ba997c1bc408a", "5268b4ea1b5c7ae3", "1e79dc443e48e429"],
};

const RELEASE: Release =
    Release { fixture: &FIXTURE, first_leader: "rel1", raised_token: 2_799_034_765_007_723 };

shared_tests!(RELEASE);

#[test]
fn recording_has_its_inputs() {
    FIXTURE.assert_recorded(&[
        "Node name: 'rel1'",
        "EventMemberJoin: rel3 ",
        "registration probe-b offers probe at 127.59.0.1:9115",
        "instance 'green' is drained",
    ]);
}
