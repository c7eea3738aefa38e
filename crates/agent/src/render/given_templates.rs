//! Templates that files get from memory in place of the disk: the ones that a reload has previewed, or has replaced.

use super::template::Template;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Templates by the paths of their generated files.
#[derive(Clone, Debug, Default)]
pub(crate) struct GivenTemplates(BTreeMap<PathBuf, GivenTemplate>);

#[derive(Clone, Debug)]
pub(crate) struct GivenTemplate {
    pub(crate) template: Template,
    /// Whether it stays until the next reload. Otherwise a failure has the template read again, in case it was corrected.
    pub(crate) is_pinned: bool,
}

impl GivenTemplates {
    pub(crate) fn give(&mut self, path: &Path, template: Option<&Template>) {
        self.insert(path, template, false);
    }

    pub(crate) fn pin(&mut self, path: &Path, template: Option<&Template>) {
        self.insert(path, template, true);
    }

    pub(crate) fn take(&mut self, path: &PathBuf) -> Option<GivenTemplate> {
        self.0.remove(path)
    }

    fn insert(&mut self, path: &Path, template: Option<&Template>, is_pinned: bool) {
        if let Some(template) = template.cloned() {
            self.0.insert(path.to_owned(), GivenTemplate { template, is_pinned });
        }
    }
}
