use super::*;
use std::sync::Arc;
use villein_core::store::kv::{Entry, Found, Item, Query, Read, Request, Scope};

fn key(id: &str) -> ValueKey {
    ValueKey::new(id, id.as_bytes())
}

/// The prefix `secret/` on a host with keys of these IDs.
fn host(ids: &[&str], encrypts_with: Option<&str>, accepts_plain: bool) -> EncryptedPrefixes {
    let keys = ids.iter().map(|id| key(id)).collect();
    EncryptedPrefixes(vec![Prefix {
        name: "secret/".into(),
        accepts_plain,
        keys,
        encrypts_with: encrypts_with.map(key),
    }])
}

fn stored(id: &str, name: &str) -> Text {
    key(id).encrypt(name.as_bytes(), b"v").into()
}

fn written(host: &EncryptedPrefixes, verb: Verb, name: &str, value: Text, mode: Mode) -> Result<Text, Fault> {
    let mut ops = [Op { value, ..Op::new(verb, name.into()) }];
    host.encrypt(&mut ops, mode).map(|_| ops[0].value.clone()).map_err(|refusal| refusal.fault)
}

#[test]
fn plain_value_is_written_only_by_force_or_during_a_conversion() {
    let plain = || Ok(Text::from("v"));
    for (host, mode, expected) in [
        (host(&["a", "b"], Some("b"), false), Mode::Usual, Ok(stored("b", "secret/x"))),
        (host(&["a"], Some("a"), true), Mode::Force, Ok(stored("a", "secret/x"))),
        (host(&["a"], None, false), Mode::Usual, Err(Fault::NoEncryptingKey)),
        (host(&["a"], None, true), Mode::Usual, plain()),
        (host(&["a"], None, true), Mode::Convert, Err(Fault::NoEncryptingKey)),
        (host(&[], None, true), Mode::Usual, Err(Fault::NoKey)),
        (host(&[], None, false), Mode::Import, Err(Fault::NoKey)),
        (host(&[], None, false), Mode::Force, plain()),
        (EncryptedPrefixes::default(), Mode::Convert, Err(Fault::NoPrefix)),
    ] {
        for verb in [Verb::Set, Verb::Cas(1), Verb::Lock(1), Verb::Unlock(1)] {
            assert_eq!(written(&host, verb, "secret/x", "v".into(), mode), expected, "{host:?} {mode:?}");
        }
    }
}

#[test]
fn ciphertext_is_kept_or_refused_but_never_encrypted_again() {
    let (holder, stranger) = (host(&["a"], Some("a"), false), host(&[], None, false));
    let later_format = Text::from(&b"\xffvillein\x02"[..]);
    for (host, value, mode, is_kept) in [
        (&holder, stored("a", "secret/x"), Mode::Usual, true),
        (&holder, stored("old", "secret/x"), Mode::Usual, false),
        (&holder, stored("old", "secret/x"), Mode::Import, false),
        (&holder, stored("old", "secret/x"), Mode::Force, true),
        (&holder, stored("a", "secret/x"), Mode::Import, true),
        (&holder, later_format.clone(), Mode::Import, false),
        (&stranger, later_format, Mode::Import, true),
        (&holder, stored("a", "secret/renamed"), Mode::Import, false),
        (&stranger, stored("a", "secret/x"), Mode::Usual, false),
        (&stranger, stored("a", "secret/x"), Mode::Import, true),
    ] {
        assert_eq!(written(host, Verb::Set, "secret/x", value.clone(), mode).ok(), is_kept.then_some(value));
    }
}

#[test]
fn deletion_without_a_key_is_refused_wherever_it_reaches_the_prefix() {
    for (verb, name, is_refused) in [
        (Verb::Delete, "secret/x", true),
        (Verb::DeleteTree, "", true),
        (Verb::DeleteTree, "sec", true),
        (Verb::Delete, "sec", false),
        (Verb::DeleteTree, "secrets", false),
    ] {
        let result = written(&host(&[], None, false), verb, name, Text::default(), Mode::Usual);
        assert_eq!(result.is_err(), is_refused, "{name}");
    }
}

#[test]
fn plain_value_is_read_only_with_a_key_and_the_setting() {
    // Readers fall back from these spellings to the clean one, so they must not be a way around the prefix.
    for name in ["secret/x", "/secret/x", "secret//x", "//secret/x"] {
        let read = |host: EncryptedPrefixes| host.decrypt(name.as_bytes(), &"v".into());
        assert_eq!(read(host(&["a"], None, false)), Err(Fault::Plain));
        assert_eq!(read(host(&["a"], None, true)), Ok("v".into()));
        assert_eq!(read(host(&[], None, true)), Err(Fault::NoKey));
    }
}

/// The keys of the result for these entries, each with its value, and then the keys with a fault.
fn result(request: &Request, entries: &[(&str, Text, u64)]) -> String {
    let item = |(name, value, create_index): &(&str, Text, u64)| {
        Item::Key(
            (*name).into(),
            Entry { value: value.clone(), create_index: *create_index, ..Entry::default() },
        )
    };
    let found = Arc::new(Found { items: entries.iter().map(item).collect(), ..Found::default() });
    let (expected, prefixes) = (Expected::of(request).expect("it has values"), host(&["a"], None, false));
    let Decrypted { found, faults } = if expected.accepts(&found, &prefixes) {
        Decrypted { found, faults: Arc::default() }
    } else {
        Decrypting::new(expected, found).step(&prefixes).expect("it is short")
    };

    let entries = found.entries().map(|(key, entry)| format!("{key}={}", entry.value));
    entries.chain(faults.iter().map(|fault| format!("!{}", fault.key))).collect::<Vec<_>>().join(" ")
}

#[test]
fn empty_value_counts_as_none_only_for_an_operation_that_yields_none() {
    let of = |verbs: &[Verb]| {
        Request::transaction(verbs.iter().map(|verb| Op::new(*verb, "secret/x".into())).collect(), false)
    };
    let (empty, absent) = (("secret/x", Text::default(), 1), ("secret/x", Text::default(), 0));
    let valid = ("secret/x", stored("a", "secret/x"), 1);
    for (verbs, entries, expected) in [
        (&[Verb::Set, Verb::Get][..], vec![empty.clone(), valid], "secret/x= secret/x=v"),
        (&[Verb::GetOrEmpty], vec![absent.clone()], "secret/x="),
        (&[Verb::GetOrEmpty], vec![empty.clone()], "secret/x= !secret/x"),
        (&[Verb::Get], vec![absent], "secret/x= !secret/x"),
        (&[Verb::CheckIndex(1), Verb::GetTree], vec![empty.clone(), empty], "secret/x= secret/x= !secret/x"),
    ] {
        assert_eq!(result(&of(verbs), &entries), expected, "{verbs:?}");
    }
}

#[test]
fn entry_that_a_voter_substitutes_is_dropped() {
    let get = Request::Read(Read { query: Query::Get(Scope::Key("secret/x".into())), is_stale: true }, None);
    assert_eq!(result(&get, &[("public/x", "forged".into(), 1)]), "");
    assert_eq!(result(&get, &[("secret/y", stored("a", "secret/y"), 1)]), "");
}

#[test]
fn prefix_is_announced_only_with_an_encrypting_key_and_without_accept_plain() {
    for (host, is_announced) in [
        (host(&["a"], Some("a"), false), true),
        (host(&["a"], Some("a"), true), false),
        (host(&["a"], None, false), false),
        (host(&[], None, false), false),
    ] {
        assert_eq!(host.announced().next().is_some(), is_announced, "{host:?}");
    }
}
