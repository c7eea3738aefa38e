//! Settings of a template: those of Ansible, unless the first line is like `#jinja2: lstrip_blocks: True`.

use minijinja::Environment;
use minijinja::machinery::WhitespaceConfig;
use minijinja::syntax::SyntaxConfig;

/// Settings for delimiters, with their usual values.
const DELIMITERS: [(&str, &str); 6] = [
    ("block_start_string", "{%"),
    ("block_end_string", "%}"),
    ("variable_start_string", "{{"),
    ("variable_end_string", "}}"),
    ("comment_start_string", "{#"),
    ("comment_end_string", "#}"),
];

pub(crate) struct Header {
    pub(crate) syntax: SyntaxConfig,
    pub(crate) whitespace: WhitespaceConfig,
    /// Line end of the output.
    pub(crate) newline: String,
    /// Settings that have no effect.
    pub(crate) remarks: Vec<String>,
}

impl Header {
    /// Returns the settings, and the text with a comment in their place, so that all lines keep their numbers.
    pub(crate) fn read(text: &str) -> (Header, String) {
        let mut header = Header {
            syntax: SyntaxConfig::default(),
            whitespace: WhitespaceConfig {
                keep_trailing_newline: true,
                lstrip_blocks: false,
                trim_blocks: true,
            },
            newline: "\n".to_owned(),
            remarks: Vec::new(),
        };
        let Some((line, rest)) = text.strip_prefix("#jinja2:").and_then(|text| text.split_once('\n')) else {
            return (header, text.to_owned());
        };
        let mut delimiters = DELIMITERS.map(|(_, usual)| usual.to_owned());
        for setting in line.split(',').map(str::trim).filter(|setting| !setting.is_empty()) {
            if header.take(setting, &mut delimiters).is_none() {
                header.remarks.push(format!(
                    "'{setting}' in the #jinja2: header is ignored; valid settings look like trim_blocks: \
                     False, newline_sequence: '\\r\\n', variable_start_string: '[%'"
                ));
            }
        }
        let [block, block_end, variable, variable_end, comment, comment_end] = delimiters;
        let mut syntax = SyntaxConfig::builder();
        syntax.block_delimiters(block, block_end).variable_delimiters(variable, variable_end);
        match syntax.comment_delimiters(comment, comment_end).build() {
            Ok(syntax) => header.syntax = syntax,
            Err(_) => header.remarks.push(
                "the delimiters in the #jinja2: header are ignored: they must differ from each other"
                    .to_owned(),
            ),
        }
        let (start, end) = header.syntax.comment_delimiters();
        let text = if header.whitespace.trim_blocks {
            format!("{start} {end}\n{rest}")
        } else {
            format!("{start}\n{end}{rest}")
        };
        (header, text)
    }

    fn take(&mut self, setting: &str, delimiters: &mut [String; 6]) -> Option<()> {
        let (name, value) = setting.split_once(':')?;
        let value = Some(value.trim().trim_matches(['\'', '"'])).filter(|value| !value.is_empty())?;
        let flag = || value.to_ascii_lowercase().parse().ok();
        match name.trim().to_ascii_lowercase().as_str() {
            "trim_blocks" => self.whitespace.trim_blocks = flag()?,
            "lstrip_blocks" => self.whitespace.lstrip_blocks = flag()?,
            "keep_trailing_newline" => self.whitespace.keep_trailing_newline = flag()?,
            "newline_sequence" if [r"\n", r"\r\n", r"\r"].contains(&value) => {
                self.newline = value.replace(r"\r", "\r").replace(r"\n", "\n");
            }
            name => {
                value.clone_into(&mut delimiters[DELIMITERS.iter().position(|(known, _)| *known == name)?]);
            }
        }
        Some(())
    }

    /// Whether the text ends with a tag and a newline that is printed.
    pub(crate) fn ends_with_tag(&self, text: &str) -> bool {
        let ends_with = |(_, end): (&str, &str)| text.ends_with(&format!("{end}\n"));
        self.whitespace.keep_trailing_newline
            && (ends_with(self.syntax.variable_delimiters())
                || !self.whitespace.trim_blocks && ends_with(self.syntax.block_delimiters()))
    }

    pub(crate) fn apply(&self, environment: &mut Environment<'_>) {
        environment.set_syntax(self.syntax.clone());
        environment.set_trim_blocks(self.whitespace.trim_blocks);
        environment.set_lstrip_blocks(self.whitespace.lstrip_blocks);
        environment.set_keep_trailing_newline(self.whitespace.keep_trailing_newline);
    }
}
