//! Configuration files, the files of keys, tags and join tokens, and the texts that configure event handlers.

use super::isolated::{self, IsolatedAgent};
use super::twins;
use villein_agent::api::consul::translate::translate;
use villein_agent::io::Input;
use villein_config::decoder::{DecodeError, Problem, decode};
use villein_config::enrollment::Enrollment;
use villein_config::entry::handler::{EventFilter, Handler, HandlerSpec};
use villein_config::kept::{kept_keys, kept_tags};
use villein_config::lint::command::{Line, quoted};
use villein_config::setup::Setup;
use villein_config::values::{self, conflicts, keyring_text, problems};
use villein_config::{File, lint};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::floating::{Address, Route};
use villein_model::io::probe::Aliases;
use villein_model::io::{ConfigFile, Signal};
use villein_model::join_token::JoinToken;

/// Checks that each error in a configuration file is reported with a valid line number, and that an agent runs with
/// the valid part.
pub fn config(bytes: &[u8]) {
    if let Ok(token) = JoinToken::decode(bytes) {
        assert_eq!(JoinToken::decode(token.encode().as_bytes()), Ok(token));
    }
    if let Some(enrollment) = Enrollment::decode(bytes) {
        assert_eq!(Enrollment::decode(enrollment.encode().as_bytes()), Some(enrollment));
    }
    let lines = bytes.split(|byte| matches!(byte, b'\n' | b'\r')).count();
    let check = |problem: &Problem| {
        assert!(problem.line.is_none_or(|line| (1..=lines).contains(&line)), "{problem:?} of {lines} lines");
        assert!(!problem.in_file("f").contains('\n'), "{problem:?}");
    };
    let decoded = match decode(bytes) {
        Ok(decoded) => decoded,
        Err(DecodeError { problems, understood, .. }) => {
            assert!(!problems.is_empty(), "a file is refused without a reason");
            problems.iter().for_each(check);
            *understood
        }
    };
    decoded.mistakes.iter().chain(&decoded.warnings).for_each(check);
    let merged = File::merged([decoded.file.clone()], &File::default());
    assert_eq!(File::merged([merged.clone()], &File::default()), merged);
    for problem in problems(&merged)
        .into_iter()
        .chain(conflicts(&merged))
        .chain(lint::lint(&merged).into_iter().map(Problem::from))
    {
        check(&Problem { line: decoded.line(&problem.key), ..problem });
    }
    let twice = ["a", "b"].map(|path| (path.to_owned(), decoded.clone()));
    for files in [&twice[..1], &twice[..]] {
        for found in lint::effect::lint(files, &File::default()) {
            check(&found.diagnostic.into());
        }
    }
    check_value(&String::from_utf8_lossy(bytes));
    let file = ConfigFile { path: "f".to_owned(), bytes: bytes.to_vec() };
    let translated = translate(&[file], &Aliases::default()).config;
    assert!(decode(translated.as_bytes()).is_ok(), "a file of Consul is translated to {translated}");
    check_floating(&String::from_utf8_lossy(bytes));
    check_encodings(bytes);
    check_comments(bytes);
    check_kept(bytes, check);
    check_agent(bytes, &merged);
}

/// A floating address or route that is accepted has a text that parses to the same value.
fn check_floating(text: &str) {
    if let Ok(address) = text.parse::<Address>() {
        assert_eq!(address.to_string().parse(), Ok(address));
    }
    if let Ok(route) = text.parse::<Route>() {
        assert_eq!(route.to_string().parse(), Ok(route));
    }
}

/// Runs the lint for each kind of value on the text. No remedy is the text itself, and quoting makes it one word.
fn check_value(text: &str) {
    for meant in [lint::expression::meant(text), lint::address::meant(text, lint::address::Purpose::Http)] {
        assert_ne!(meant.as_deref(), Some(text));
    }
    assert!(lint::name::names(text).iter().all(|name| !name.is_empty()));
    for port in [None, Some(8080)] {
        let flaw = |text: &str| villein_config::lint::check::flaw(text, port);
        let meant = flaw(text)
            .and_then(|flaw| serde_json::from_str::<String>(flaw.remedy.strip_prefix("write ")?).ok());
        assert_eq!(meant.and_then(|meant| flaw(&meant)), None);
    }
    assert!(Line::read(text).programs().iter().all(|words| !words.is_empty()));
    let line = Line::read(&format!("x {}", quoted(&format!(" {text}"))));
    assert!(line.flaw.is_none() && line.programs() == [["x", &format!(" {text}")]], "{line:?}");
}

/// Checks that a text means the same in every encoding that begins with a byte order mark.
fn check_encodings(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if text.starts_with('\u{feff}') {
        return;
    }
    let marked = format!("\u{feff}{text}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
    let plain = decode(bytes);
    for written in [marked.as_bytes(), &utf16(u16::to_le_bytes), &utf16(u16::to_be_bytes)] {
        assert_eq!(decode(written), plain);
    }
}

/// Checks that any text can be a comment, and that comments and a trailing comma change no setting and no line number.
fn check_comments(bytes: &[u8]) {
    // A NUL byte is an error even in a comment.
    let text = String::from_utf8_lossy(bytes).replace('\0', "");
    let (line, block) = (text.replace(['\r', '\n'], " "), text.replace("*/", "* /"));
    let breaks = block.replace(|character| !matches!(character, '\r' | '\n'), " ");
    let commented = format!("#{line}\n{{/*{block} */\"start_join\": [\"a\", //{line}\n],}} #{line}");
    let plain = decode(format!("\n{{{breaks} \"start_join\": [\"a\"]}}").as_bytes());
    assert!(plain.is_ok());
    assert_eq!(decode(commented.as_bytes()), plain);
    if let Ok(decoded) = decode(text.as_bytes()) {
        let with_footer = decode(format!("{text}\n//{line}").as_bytes());
        assert_eq!(with_footer.map(|decoded| decoded.file), Ok(decoded.file));
    }
}

/// Checks that keys from a key file stay the same when they are written and read again.
fn check_kept(bytes: &[u8], check: impl Fn(&Problem)) {
    match kept_keys(bytes) {
        Ok(ring) => assert_eq!(kept_keys(keyring_text(&ring).as_bytes()), Ok(ring)),
        Err(why) => check(&why.problem),
    }
    // Only the agent writes tags. Here it is enough that any file can be read.
    match kept_tags(bytes) {
        Ok(kept) => kept.mistakes.iter().chain(&kept.warnings).for_each(check),
        Err(why) => check(&why.problem),
    }
}

/// Starts an agent with these settings, and lets a running agent reload them.
fn check_agent(bytes: &[u8], file: &File) {
    if let Ok(settings) =
        values::node(file, twins::settings(0)).and_then(|node| isolated::configured(node, file))
    {
        IsolatedAgent::new(settings).pass(Duration::from_secs(3));
    }

    let mut setup = Setup::from(isolated::config(twins::settings(0)));
    setup.sources.paths = vec!["f".into()];
    let mut agent = IsolatedAgent::new(setup);
    agent.files = vec![ConfigFile { path: "f".to_owned(), bytes: bytes.to_vec() }];
    agent.give(Input::Signal(Signal::Hangup));
    agent.pass(Duration::from_secs(1));
    assert_eq!(agent.exit, None, "no file makes a reload exit");
}

/// Checks that a parsed handler can be written as text again and still means the same.
pub fn handlers(bytes: &[u8]) {
    if let Some(filter) = EventFilter::parse(bytes) {
        let words: Vec<Vec<u8>> = filter.words().collect();
        assert_eq!(EventFilter::parse(&words.join(&b","[..])), Some(filter));
    }
    let handler = match Handler::parse(bytes) {
        Ok(handler) => handler,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    let filter = handler.filter.words().collect::<Vec<_>>().join(&b","[..]);
    let timeout = format!("{}ns", handler.timeout.unwrap_or_default().as_nanos());
    let Handler { queue, concurrency, .. } = handler;
    let limit = queue.map_or_default(|queue| format!("queue={queue},"));
    let options = format!("{{timeout={timeout},{limit}concurrency={concurrency}}}");
    let line = [options.as_bytes(), &filter, b"=", &handler.command].concat();
    assert_eq!(Handler::parse(&line).as_ref(), Ok(&handler));
    let fields = HandlerSpec::Fields {
        filter: filter.into(),
        command: Text::from(&handler.command[..]),
        timeout: Some(timeout.into()),
        queue: queue.map(|queue| queue as i64),
        concurrency: Some(concurrency as i64),
        again: false,
    };
    assert_eq!(Handler::from_spec(&fields), Ok(handler));
}
