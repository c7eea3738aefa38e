//! Generates the entries of `docs/reference/problems.md` from the table. The remedies are only in a [description](super::description).

use super::Code;
use super::row::{Cause, Maintenance, Subject};
use super::table::SECTIONS;

/// All sections of the page, in Markdown.
pub fn reference() -> String {
    let mut paragraphs = Vec::new();
    for (title, codes) in SECTIONS {
        paragraphs.push(format!("## {title}"));
        paragraphs.extend(codes.iter().map(|code| entry(*code)));
    }
    paragraphs.join("\n\n") + "\n"
}

fn entry(code: Code) -> String {
    let row = code.row();
    let severities: Vec<&str> = row.severities.iter().map(|severity| severity.name()).collect();
    let mut facts =
        vec![format!("**Severity:** {}. **Subject:** {}.", severities.join(" or "), subject(row.subject))];

    if !row.causes.is_empty() {
        let links: Vec<String> = row.causes.iter().copied().map(link).collect();
        facts.push(format!("**Possible causes:** {}.", links.join(", ")));
    }

    let maintenance = match row.maintenance {
        Maintenance::OfHost => None,
        Maintenance::Never => Some("it is sent during maintenance too"),
        Maintenance::OfRestart => Some("it is also sent for a drained host"),
        Maintenance::OfVoters => Some("it waits only while a voter restarts or reboots"),
        Maintenance::OfSources => {
            Some("it also waits while what the file lacks is in maintenance, or its service is down")
        }
        Maintenance::OfBootstrap => Some("it also waits until the bootstrap is overdue"),
        Maintenance::OfInstances => {
            Some("it waits while an instance is in maintenance, unless another instance has failed")
        }
    };
    facts.extend(maintenance.map(|rule| format!("**Notification:** {rule}.")));

    format!("### {}\n\n{}\n\n- {}", row.code, row.meaning.trim(), facts.join("\n- "))
}

fn link(cause: Cause) -> String {
    let condition = match cause {
        Cause::Anywhere(_) | Cause::SameHost(_) => "",
        Cause::SameSubject(_) => " with the same subject",
        Cause::SameHostAndDuty(_) => " of the same host and duty",
    };
    format!("[{0}](#{0}){condition}", cause.code().row().code)
}

fn subject(subject: Subject) -> &'static str {
    match subject {
        Subject::Host => "the host",
        Subject::Part(label) => label,
        Subject::Certificate => "the listener's address, or the name of the check, instance, duty or site",
        Subject::Check => "the check",
        Subject::Container => "the container",
        Subject::Duty | Subject::DutyOfHost => "the duty",
        Subject::Engine => "the container engine",
        Subject::File | Subject::FileContents => "the file",
        Subject::Handler => "the handler's program",
        Subject::Instance => "the service, or `SERVICE:ID`",
        Subject::Job => "the job",
        Subject::Listener => "the address",
        Subject::Route => "the object of Traefik",
        Subject::Service => "the service",
        Subject::Site => "the site, or its check",
        Subject::Described => "as `villein status` shows it",
    }
}
