//! Choosing the event loop by flag or configuration file.

use crate::runtimes::agents::lifecycle::{FREE, agent, empty_dir, start_in, write};
use crate::support::Runtime;
use std::path::Path;
use std::process::Command;

#[test]
fn runtime_is_chosen_by_flag_or_file() {
    let dir = empty_dir("chosen");
    write(&dir, "smol.json", "{\"runtime\": \"smol\"}");
    write(&dir, "glommio.json", "{\"runtime\": \"glommio\"}");
    write(&dir, "bogus.json", "{\n\"runtime\": \"bogus\"}");
    let cases = [
        (&[][..], Runtime::Smol),
        (&["-runtime=auto"], Runtime::Smol),
        (&["-config-file=smol.json"], Runtime::Smol),
        (&["-config-file=glommio.json", "-runtime=smol"], Runtime::Smol),
        (&["-config-file=glommio.json", "-runtime=auto"], Runtime::Smol),
        (&["-config-file=glommio.json"], Runtime::Glommio),
        (&["-config-file=smol.json", "-config-file=glommio.json"], Runtime::Glommio),
        (&["-config-file=smol.json", "-runtime=glommio"], Runtime::Glommio),
    ];
    for (flags, runtime) in cases {
        if runtime.is_available() {
            runtime.check(&start_in(&dir, flags));
        }
    }
    let why = "Invalid runtime: bogus. Valid runtimes are: [auto smol glommio]";
    let output = agent(&FREE).arg("-config-file=bogus.json").current_dir(&dir).output();
    let output = output.expect("the program starts");
    assert_eq!((output.status.code(), output.stdout), (Some(1), format!("==> {why}\n").into_bytes()));
    let validate = |path: &Path| {
        let mut command = Command::new(crate::support::binary());
        let output = command.args(["validate", "-elsewhere"]).arg(path).output().expect("the program starts");
        (output.status.code(), String::from_utf8(output.stdout).expect("the output is text"))
    };
    let bogus = dir.join("bogus.json");
    let mistake = format!("{}:2: 'runtime': {why}", bogus.display());
    assert_eq!(validate(&bogus), (Some(1), format!("{mistake}\n")));
    // The last file counts, and it is right.
    let (status, text) = validate(&dir);
    assert!(status == Some(0) && text.starts_with(&mistake), "{text}");
}
