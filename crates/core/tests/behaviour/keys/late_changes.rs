//! Key changes that reach a member out of order.

use crate::lab::Lab;
use villein_core::command::Command;
use villein_core::command::KeyRequest::{Install, Remove, Use};
use villein_core::crypto::{Key, Keyring};
use villein_core::time::Duration;

#[test]
fn late_key_change_does_not_undo_a_later_one() {
    let key = |byte: u8| Key::from_bytes(&[byte; 32]).expect("it has 32 bytes");
    let secret = |byte: u8| vec![byte; 32].into();
    for (changes, expected) in [
        ([Use(secret(1)), Use(secret(2))], vec![key(2), key(1)]),
        ([Install(secret(2)), Remove(secret(2))], vec![key(1)]),
        ([Remove(secret(2)), Install(secret(2))], vec![key(1), key(2)]),
    ] {
        let mut lab = Lab::cluster_with(3, |_, config| config.keyring = Keyring::new(key(1), [key(2)]).ok());
        lab.pause(2);
        for (origin, change) in changes.into_iter().enumerate() {
            lab.start(origin, Command::Keys(change));
            lab.run_for(Duration::from_secs(1));
        }
        lab.resume_reordered(2);
        lab.run_for(Duration::from_secs(1));

        for index in 0..3 {
            assert_eq!(lab.node(index).keyring().expect("it has keys").keys(), expected, "node{index}");
        }
        assert_eq!(lab.noted(2, "QueryTooOld"), 1);
    }
}
