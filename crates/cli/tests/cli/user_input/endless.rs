//! Input that never ends.

use super::{WorkDir, run};

#[test]
fn endless_input_is_refused_within_bounded_memory() {
    let dir = WorkDir::new("endless");
    for (line, reason) in [
        ("villein from-consul /dev/zero", "exceeds 16 MiB"),
        ("yes | villein from-consul /dev/stdin", "exceeds 16 MiB"),
        ("villein replay /dev/zero", "not a Villein recording"),
        ("echo villein recording 1 | cat - /dev/zero | villein replay /dev/stdin", "exceeds 300 MiB"),
    ] {
        let (status, printed) = run(dir.command("sh").args(["-c", &format!("ulimit -d 524288; {line}")]));
        assert!(status == Some(1) && printed.contains(reason), "{line}: {printed}");
    }
}
