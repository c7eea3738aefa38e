//! An implementation detail of Villein: the packed corpus of a fuzz target, which is the file `fuzz/corpus/TARGET.txt`.
//!
//! Each line is one input in Base64, so that Git can show and merge changes. A space and a name may follow, which marks the
//! input of a fixed bug. Invariant: replacing the inputs never drops a named one.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, fs};

/// The inputs of one target, in the order of their bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Corpus {
    /// Each input with its name, if it has one.
    inputs: BTreeMap<Vec<u8>, Option<String>>,
}

impl Corpus {
    /// The file of a target, in the workspace at `root`.
    pub fn path(root: &Path, target: &str) -> PathBuf {
        root.join(format!("fuzz/corpus/{target}.txt"))
    }

    /// Reads the file of a target. A new target has none, and so no inputs.
    pub fn read(root: &Path, target: &str) -> Result<Corpus, String> {
        let path = Corpus::path(root, target);
        let parsed = match fs::read_to_string(&path) {
            Ok(text) => text.parse(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Corpus::default()),
            Err(error) => Err(error.to_string()),
        };
        parsed.map_err(|why| format!("{}: {why}", path.display()))
    }

    /// All inputs.
    pub fn inputs(&self) -> impl Iterator<Item = &[u8]> {
        self.inputs.keys().map(Vec::as_slice)
    }

    /// Whether these bytes are one of the inputs.
    pub fn contains(&self, input: &[u8]) -> bool {
        self.inputs.contains_key(input)
    }

    /// Replaces the unnamed inputs. A named one stays, because the input of a fixed bug seldom adds coverage.
    pub fn replace(&mut self, inputs: impl IntoIterator<Item = Vec<u8>>) {
        self.inputs.retain(|_, name| name.is_some());
        for input in inputs {
            self.inputs.entry(input).or_default();
        }
    }
}

impl FromStr for Corpus {
    type Err = String;

    fn from_str(text: &str) -> Result<Corpus, String> {
        let mut corpus = Corpus::default();
        for (number, line) in (1..).zip(text.lines()) {
            let (encoded, name) = line.split_once(' ').unwrap_or((line, ""));
            let input = STANDARD.decode(encoded).map_err(|_| {
                format!(
                    "line {number} is not Base64: encode each input with 'base64 -w 0', on a line of its own"
                )
            })?;

            // A merge can leave an input on two lines, of which only one has its name.
            let known_name = corpus.inputs.entry(input).or_default();
            if !name.is_empty() {
                *known_name = Some(name.to_owned());
            }
        }
        Ok(corpus)
    }
}

impl fmt::Display for Corpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (input, name) in &self.inputs {
            match name {
                Some(name) => writeln!(f, "{} {name}", STANDARD.encode(input))?,
                None => writeln!(f, "{}", STANDARD.encode(input))?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn named_input_outlasts_a_replacement() {
        let mut corpus: Corpus = "Yg== fixed bug\nYQ==\nYg==\n".parse().expect("it is valid");
        corpus.replace([b"c".to_vec(), b"b".to_vec()]);
        assert_eq!(corpus.to_string(), "Yg== fixed bug\nYw==\n");

        corpus.replace([]);
        assert_eq!(corpus.to_string(), "Yg== fixed bug\n");
    }

    #[test]
    fn invalid_line_is_named() {
        let error = "YQ==\n<<<<<<< HEAD\n".parse::<Corpus>().expect_err("a merge has failed");
        assert!(error.starts_with("line 2 is not Base64"), "{error}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_inputs_survive_packing(inputs in vec(vec(any::<u8>(), 0..8), 0..8)) {
            let mut corpus = Corpus::default();
            corpus.replace(inputs.clone());

            let unpacked: Corpus = corpus.to_string().parse().expect("it was written here");
            prop_assert!(inputs.iter().all(|input| unpacked.contains(input)));
            prop_assert_eq!(unpacked, corpus);
        }
    }
}
