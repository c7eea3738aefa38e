//! A member that missed a key rotation gets the new key.

use crate::lab::{Lab, config};
use villein_core::command::{Command, KeyRequest, Reply};
use villein_core::crypto::{Key, Keyring, RANDOM};
use villein_core::member::Status;
use villein_core::note::Note;
use villein_core::time::Duration;

const WHOLE: Duration = Duration::from_mins(2);

fn old() -> Key {
    Key::from_bytes(b"the-old-secret-of-the-cluster-32").expect("it has 32 bytes")
}

fn new() -> Key {
    old().successor(&[7; RANDOM])
}

/// A node that starts with these keys.
fn start(lab: &mut Lab, index: usize, keys: &[Key]) -> usize {
    let mut config = config(&format!("node{index}"), index);
    config.keyring = Some(Keyring::new(keys[0].clone(), keys[1..].to_vec()).expect("the keys are different"));
    lab.add(config)
}

fn cluster(count: usize) -> Lab {
    Lab::cluster_with(count, |_, config| {
        config.keyring = Some(Keyring::new(old(), []).expect("one key is a ring"));
    })
}

fn change(lab: &mut Lab, request: fn(villein_core::text::Secret) -> KeyRequest, key: &Key) {
    let reply = lab.command(0, Command::Keys(request(key.as_bytes().to_vec().into())));
    let Reply::Keys(report) = &reply else { panic!("there is no report: {reply:?}") };
    assert_eq!((report.failures, report.silent.len()), (0, 0), "{report:?}");
}

fn ring(lab: &Lab, index: usize) -> &[Key] {
    lab.node(index).keyring().expect("the node has keys").keys()
}

fn all_alive(lab: &Lab, nodes: &[usize]) -> bool {
    nodes.iter().all(|index| {
        let statuses = lab.statuses(*index);
        statuses.len() == nodes.len() && statuses.values().all(|status| *status == Status::Alive)
    })
}

/// A cluster of three with the new key in use, whose fourth member has failed before.
fn changed_without_one() -> Lab {
    let mut lab = cluster(4);
    lab.kill(3);
    lab.run_until("the failure is known", WHOLE, |lab| {
        (0..3).all(|index| lab.statuses(index).values().any(|status| *status == Status::Failed))
    });
    change(&mut lab, KeyRequest::Install, &new());
    change(&mut lab, KeyRequest::Use, &new());
    lab
}

#[test]
fn returning_member_gets_the_new_key_while_the_old_is_installed() {
    let mut lab = changed_without_one();
    let back = start(&mut lab, 3, &[old()]);
    lab.join(back, &[1]);
    lab.run_until("it is back with the new key", WHOLE, |lab| {
        ring(lab, back) == [new(), old()] && all_alive(lab, &[0, 1, 2, back])
    });
    lab.run_for(Duration::from_secs(10));
    assert!(lab.notes(1).any(|note| matches!(note, Note::KeyHandedOn { .. })));
    change(&mut lab, KeyRequest::Remove, &old());
    lab.run_for(Duration::from_mins(1));
    assert!(all_alive(&lab, &[0, 1, 2, back]));
    for index in [0, 1, 2, back] {
        assert_eq!(ring(&lab, index), [new()]);
        assert_eq!(lab.node(index).strangers().count(), 0);
    }
}

/// A member whose network was gone for a while, and that never restarted.
/// In Serf's dialect no exchange is a comparison, and a member that nobody took for failed never joins again.
#[test]
fn serf_member_gets_the_new_key_if_it_missed_only_the_last_step() {
    let mut lab = Lab::cluster_with(3, |_, config| {
        (config.native, config.keyring) = (false, Keyring::new(old(), [new()]).ok());
    });
    lab.unplug(2);
    lab.start(0, Command::Keys(KeyRequest::Use(new().as_bytes().to_vec().into())));
    lab.run_for(Duration::from_secs(2));
    lab.plug_in(2);
    lab.run_for(Duration::from_secs(1));
    assert_eq!([&ring(&lab, 0)[0], &ring(&lab, 2)[0]], [&new(), &old()]);
    lab.run_until("it uses the new key", WHOLE, |lab| ring(lab, 2)[0] == new());
}

#[test]
fn member_that_kept_running_gets_the_new_key() {
    let mut lab = cluster(4);
    (0..3).for_each(|other| lab.cut(3, other));
    lab.run_until("the failure is known", WHOLE, |lab| {
        (0..3).all(|index| lab.statuses(index).values().any(|status| *status == Status::Failed))
    });
    change(&mut lab, KeyRequest::Install, &new());
    change(&mut lab, KeyRequest::Use, &new());
    lab.heal();
    lab.run_until("it is back with the new key", WHOLE, |lab| {
        ring(lab, 3) == [new(), old()] && all_alive(lab, &[0, 1, 2, 3])
    });
}

#[test]
fn partitioned_half_gets_the_new_key() {
    let mut lab = cluster(6);
    for (one, other) in (0..3).flat_map(|one| (3..6).map(move |other| (one, other))) {
        lab.cut(one, other);
    }
    lab.run_until("each half is alone", WHOLE, |lab| {
        (0..6).all(|index| lab.statuses(index).values().filter(|s| **s == Status::Failed).count() == 3)
    });
    change(&mut lab, KeyRequest::Install, &new());
    change(&mut lab, KeyRequest::Use, &new());
    assert_eq!(ring(&lab, 4), [old()]);
    lab.heal();
    lab.run_until("all have the new key", Duration::from_mins(10), |lab| {
        (0..6).all(|index| ring(lab, index) == [new(), old()]) && all_alive(lab, &[0, 1, 2, 3, 4, 5])
    });
}

/// Both sides then say once what to do.
#[test]
fn no_handover_after_the_old_key_is_removed() {
    let mut lab = changed_without_one();
    change(&mut lab, KeyRequest::Remove, &old());
    let back = start(&mut lab, 3, &[old()]);
    for _ in 0..5 {
        for at in 0..2 {
            let id = lab.start(back, Command::Join { addrs: vec![crate::lab::addr(at)], ignore_old: false });
            lab.run_for(Duration::from_secs(5));
            let reply = lab.reply(id);
            assert!(matches!(reply, Some(Reply::Joined { contacted: 0, .. })), "{reply:?}");
        }
    }
    assert_eq!(ring(&lab, back), [old()]);
    let said = |lab: &Lab, index| {
        let is_told = |note: &&Note| matches!(note, Note::KeyOfStranger { .. } | Note::KeyOutdated { .. });
        lab.notes(index).filter(is_told).cloned().collect::<Vec<_>>()
    };
    let ip = |index| crate::lab::addr(index).ip();
    assert_eq!(said(&lab, back), [Note::KeyOutdated { at: ip(0) }]);
    assert_eq!(said(&lab, 0), [Note::KeyOfStranger { from: ip(3) }]);
    assert_eq!(said(&lab, 1), [Note::KeyOfStranger { from: ip(3) }]);
    assert_eq!(lab.node(0).strangers().collect::<Vec<_>>(), [ip(3)]);
    lab.kill(back);
    lab.run_for(Duration::from_mins(11));
    assert_eq!(lab.node(0).strangers().count(), 0);
}

#[test]
fn key_mismatch_clears_after_a_join_with_the_new_key() {
    let mut lab = changed_without_one();
    change(&mut lab, KeyRequest::Remove, &old());
    let back = start(&mut lab, 3, &[old()]);
    for _ in 0..3 {
        lab.start(back, Command::Join { addrs: vec![crate::lab::addr(0)], ignore_old: false });
        lab.run_for(Duration::from_secs(5));
    }
    assert_eq!(lab.node(0).strangers().count(), 1);
    lab.kill(back);
    let repaired = start(&mut lab, 3, &[new()]);
    lab.join(repaired, &[1]);
    lab.run_for(Duration::from_secs(5));
    assert_eq!(lab.node(0).strangers().count(), 0);
}

/// A member that missed the change of the primary key still has the old one in front.
#[test]
fn old_key_is_never_handed_back() {
    let mut lab = Lab::new();
    let behind = start(&mut lab, 0, &[old(), new()]);
    let newcomer = start(&mut lab, 1, &[new()]);
    lab.join(newcomer, &[behind]);
    lab.run_for(Duration::from_secs(10));
    assert_eq!(ring(&lab, newcomer), [new()]);
}

/// Whether a key is older can be told only of a key that was made to replace it.
#[test]
fn only_a_successor_key_is_handed_over() {
    let mut lab = Lab::new();
    let other = Key::from_bytes(&[9; 32]).expect("it has 32 bytes");
    let member = start(&mut lab, 0, &[other, old()]);
    let newcomer = start(&mut lab, 1, &[old()]);
    lab.join(newcomer, &[member]);
    lab.run_for(Duration::from_secs(10));
    assert_eq!(ring(&lab, newcomer), [old()]);
}

/// A host without any key proves nothing.
#[test]
fn member_without_the_old_key_gets_no_key() {
    let mut lab = Lab::new();
    let mut open = config("node0", 0);
    open.keyring = Some(Keyring::new(new(), [old()]).expect("the keys are different"));
    (open.verify_incoming, open.verify_outgoing) = (false, false);
    lab.add(open);
    let plain = lab.add(config("node1", 1));
    lab.join(plain, &[0]);
    lab.run_for(Duration::from_secs(10));
    assert!(all_alive(&lab, &[0, plain]) && lab.node(plain).keyring().is_none());
    assert!(!lab.notes(0).any(|note| matches!(note, Note::KeyHandedOn { .. })));
}
