//! `info`: prints statistics of a running agent, by section (cli.md 5.4).

use std::io::{self, Write};

use serde::{Serialize, Serializer};
use villein_client::{Outcome, connect_as_serf, failed};
use villein_model::out_of_service;
use villein_model::text::escape;
use villein_model::text::gojson::{self, Lossy, Object};
use villein_rpc::response::Stats;

use super::{Format, print_line, serf_format};
use crate::args::InfoArgs;
use crate::output;
use crate::terminal::{Colour, Terminal};
use villein_model::status_items::InfoFailure;

pub(crate) fn run(args: &InfoArgs, terminal: Option<Terminal>, out: &mut impl Write) -> Outcome {
    let stats = connect_as_serf(&args.rpc)?.stats().map_err(failed("Error querying agent"))?;
    match serf_format(&args.format)? {
        Format::Json => print_line(out, &[gojson::pretty(&Sections(&stats)).as_bytes()])?,
        Format::Text => {
            let text = text(&stats)?;
            match terminal {
                Some(terminal) => print_line(out, &[painted(&text, terminal).as_bytes()])?,
                None => print_line(out, &[&text])?,
            }
        }
    }
    Ok(())
}

/// The same text, with values that need attention in colour.
fn painted(text: &[u8], terminal: Terminal) -> String {
    let mut section = String::new();
    let text = escape::block(text);
    let paint = |line: &str| {
        let Some((key, value)) = line.trim_start().split_once(" = ") else {
            line.trim_end_matches(':').clone_into(&mut section);
            return line.to_owned();
        };
        let colour = match (section.as_str(), key) {
            ("dropped", _) | ("serf", "failed" | "health_score") if value != "0" => Some(Colour::Odd),

            ("encryption", _) => Some(Colour::Bad),
            ("checks" | "files" | "services", _) if InfoFailure::decode(value).is_some() => Some(Colour::Bad),
            ("doubt", _) => Some(Colour::Bad),
            ("tags", name) if out_of_service::is_tag(name.as_bytes()) => Some(Colour::Odd),
            _ => None,
        };
        terminal.paint(line, colour)
    };
    text.lines().map(paint).collect::<Vec<String>>().join("\n")
}

/// One line for each section, and one for each of its values.
fn text(stats: &Stats) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    for (section, values) in stats {
        print_line(&mut text, &[section, b":"])?;
        for (key, value) in values {
            print_line(&mut text, &[b"\t", key, b" = ", value])?;
        }
    }
    // The whole text is trimmed, not each line (cli.md 5.4). So an empty tag keeps the space after its `=`, unless it
    // is the last line.
    text.truncate(output::trim(&text).len());
    Ok(text)
}

struct Sections<'a>(&'a Stats);

impl Serialize for Sections<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(section, values)| (Lossy(section), Object(values))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whitespace_is_trimmed_only_at_the_end() {
        let tags = [("x", ""), ("y", " \n")].map(|(key, value)| (key.into(), value.into()));
        let stats = Stats::from([
            ("agent".into(), tags[..1].iter().cloned().collect()),
            ("tags".into(), tags.into()),
        ]);
        let text = text(&stats).expect("a vector takes everything");
        assert_eq!(String::from_utf8_lossy(&text), "agent:\n\tx = \ntags:\n\tx = \n\ty =");
    }
}
