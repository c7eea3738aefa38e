//! The example of an agent inside another program runs to its end.

#[path = "../../examples/embed.rs"]
mod embed;

use villein_host::os::alone::alone;

#[test]
fn embed_example_runs() {
    alone(|| embed::main().expect("it starts, answers and leaves"));
}
