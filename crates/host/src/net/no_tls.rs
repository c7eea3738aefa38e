//! Replaces `tls.rs` in a build without the feature `tls`.

use villein_model::io::tls::Validity;

pub(crate) fn connect<S>(
    _stream: S,
    _name: &str,
    _options: super::TlsOptions,
    _certificate: &mut Option<Validity>,
) -> Result<S, String> {
    Err("this build has no TLS: enable the feature 'tls', or use a check without it".to_owned())
}
