//! The files feature alone.

use super::report::{FileReport, HoldReason};
use super::{FileState, Files, Input};
use crate::cx::testing::TestCx;
use crate::io::{Action, Outbox};
use villein_config::File;
use villein_config::raw::RawFile;
use villein_config::testing::configured;
use villein_core::snapshot::Snapshot;
use villein_core::time::Duration;
use villein_model::contact::StaleReason;
use villein_model::io::FileId;

fn start(at_least: i64) -> (Files, TestCx) {
    let (path, format) = (Some("/members.json".into()), Some("json".into()));
    let spec = RawFile { path, format, at_least: Some(at_least), ..RawFile::default() };
    let (mut files, mut test) = (
        Files::new(&Snapshot::default(), &"alpha".into(), [0; 32]),
        TestCx::new(configured(File { files: vec![spec], ..File::default() })),
    );
    files.handle(Input::Start, &mut test.cx());
    (files, test)
}

/// Gives ticks for a minute, on a disk that is empty and answers every operation with `result`.
fn run(files: &mut Files, result: Result<(), &str>, test: &mut TestCx) -> FileReport {
    for _ in 0..60 {
        test.advance(Duration::from_secs(1));
        files.handle(Input::Tick, &mut test.cx());
        let out = std::mem::replace(&mut test.out, Outbox::new());
        let ids: Vec<FileId> = out
            .actions()
            .filter_map(|action| if let Action::File { id, .. } = action { Some(id) } else { None })
            .collect();
        for action in out.actions() {
            if let Action::Render { id, job } = action {
                files.handle(Input::Rendered(id, job.run()), &mut test.cx());
            }
        }
        for id in ids {
            files.handle(Input::File(id, result.map(|()| None)), &mut test.cx());
        }
    }
    files.report().files().next().expect("there is a file").1.clone()
}

#[test]
fn a_file_is_held_while_the_member_list_is_stale() {
    let (mut files, mut test) = start(0);
    files.handle(Input::Stale(Some(StaleReason::Partitioned)), &mut test.cx());
    let held = FileState::Held(HoldReason::Stale(StaleReason::Partitioned));
    assert_eq!(run(&mut files, Ok(()), &mut test).state, Some(held));
    files.handle(Input::Stale(None), &mut test.cx());
    assert!(matches!(
        run(&mut files, Ok(()), &mut test).state,
        Some(FileState::Current { written: Some(_), .. })
    ));
}

#[test]
fn too_few_members_hold_a_file_and_are_no_failure() {
    let (mut files, mut test) = start(5);
    let report = run(&mut files, Ok(()), &mut test);
    assert!(matches!(report.state, Some(FileState::Held(HoldReason::TooFewMembers { at_least: 5, .. }))));
    assert_eq!(report.failure, None);
}

#[test]
fn a_failure_keeps_its_start_over_retries_and_reloads() {
    let (mut files, mut test) = start(0);
    let first = run(&mut files, Err("permission denied"), &mut test).failure;
    assert!(first.as_ref().is_some_and(|(_, why)| why == "permission denied"), "{first:?}");
    files.handle(Input::Reload, &mut test.cx());
    assert_eq!(run(&mut files, Err("permission denied"), &mut test).failure, first);
}
