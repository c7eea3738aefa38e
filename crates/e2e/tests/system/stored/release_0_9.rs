//! The state directories of three voters of release 0.9.0, in `tests/released/0.9.0`, are opened whole.

use super::since_0_8::{Release, shared_tests};
use super::voters::{Fixture, Site, stop};
use crate::support::{Program, first};
use std::fs;

const FIXTURE: Fixture = Fixture {
    version: "0.9.0",
    net: "127.59.0",
    store: "33de0b71ecc9bb90",
    replicas: ["57ee597309bb299c", "c31fbde21f5c0a56", "f8ad52d1c6d051be"],
};

const RELEASE: Release =
    Release { fixture: &FIXTURE, first_leader: "rel3", raised_token: 2_799_164_110_006_362 };

/// The end of `rel2/snapshot.file-verdicts`: a list with the hash of the one template that was rejected.
const REJECTED_TEMPLATE: &[u8] = b"\x01\xa1\x9c\x80\xae\x87\xd8\xcf\xa8\x9e\x01";

pub(crate) fn site(test: &str) -> Option<Site> {
    RELEASE.site(test)
}

fn bytes(site: &Site, file: &str) -> Vec<u8> {
    fs::read(site.dir.path(file)).expect("it was copied")
}

shared_tests!(RELEASE);

#[test]
fn rejected_template_is_remembered_after_another_one_is_loaded() {
    let Some(site) = site("verdicts") else { return };
    let verdicts = || bytes(&site, "rel2/snapshot.file-verdicts");
    let stored = verdicts();
    assert!(stored.ends_with(REJECTED_TEMPLATE));
    site.edit("rel2/lb.j2", "maxconn {{", "limit {{");

    let voters = site.start_voters(Program::Villein.path());
    site.wait_for_file("rel2/lb.running", "limit 500\n");
    let rewritten = first("the new template is accepted", verdicts, |file| !file.starts_with(&stored));
    assert!(
        rewritten.windows(REJECTED_TEMPLATE.len()).any(|part| part == REJECTED_TEMPLATE),
        "{rewritten:?}"
    );
    stop(voters);
}

#[test]
fn retired_service_is_remembered_after_a_run() {
    let Some(site) = site("departures") else { return };
    // The file begins with the time of its write, as a varint of five bytes. One in the future ages no entry.
    let file = "rel2/snapshot.departures";
    let mut stored = bytes(&site, file);
    stored["villein departures 1\n".len() + 4] = 0x7e;
    fs::write(site.dir.path(file), &stored).expect("the directory is writable");

    // No other host runs, so only the file can know of the service.
    let mut rel2 = site.start(Program::Villein.path(), 2);
    rel2.wait_for("acquired pair");
    rel2.signal("TERM");
    rel2.wait();

    // The host's own services are followed by the age of its gap: it has had no contact for 600 s or more.
    let rewritten = site.dir.read(file);
    assert!(rewritten.contains("\x06legacy"), "{rewritten:?}");
    assert!(bytes(&site, file).ends_with(b"\x02\x04mail\x03web\xd8\x04"), "{rewritten:?}");
}
