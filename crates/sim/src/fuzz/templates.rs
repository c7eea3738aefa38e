//! Templates: the input is the file of an operator.

use std::path::Path;
use villein_model::host::Host;
use villein_model::render::Form;
use villein_model::render::revision::first_revision;
use villein_model::render::template::Template;

/// Checks that a template gives the same result twice, that each member is in the file or named, and that a message is
/// one line.
pub fn templates(bytes: &[u8]) {
    // A revision is read back from whatever a template has printed.
    assert!(first_revision(bytes).is_none_or(|word| String::from_utf8_lossy(bytes).contains(&word)));

    let Ok(template) = Template::read(Path::new("t"), bytes) else { return };
    let members = ["80", "http", "1.5"].map(|value| {
        let mut host = Host::default();
        host.member.name = format!("web{value}").as_str().into();
        host.member.addr = vec![10, 0, 0, value.len() as u8];
        host.member.tags = ["port", "role", "version"].map(|name| (name.into(), value.into())).into();
        host
    });
    let form = Form::Template(template);
    let [first, again] = [(); 2].map(|()| form.render(&members, &members[0], None));
    assert_eq!(first, again);
    match first {
        Ok(contents) => assert_eq!(contents.members + contents.left_out.len(), members.len()),
        Err(why) => assert!(why.starts_with("t:") && !why.contains('\n'), "{why}"),
    }
}
