//! The reply to `config` (rpc.md 10.6).

use crate::table::records;
use crate::text::Text;

records! {
    derive(Debug, Eq);

    /// Body of the reply to `config`.
    pub struct Configuration {
        /// The values in effect, without defaults.
        pub settings: Vec<ConfigValue> = "Settings",
        /// Configured values that are not in effect, and do not wait for a restart.
        pub ignored: Vec<ConfigValue> = "Ignored",
        /// The values that a restart would apply.
        pub pending: Vec<ConfigValue> = "Pending",
        /// Whether the last reload was rejected. The lists then describe the configuration before it.
        pub reload_failed: bool = "ReloadFailed",
    }

    /// One string, number or boolean of the configuration.
    pub struct ConfigValue {
        /// Its place in the merged settings, such as `services[2].port`.
        pub key: Text = "Key",
        /// The value as JSON, without keys and tokens; `null` for a setting that was removed.
        pub value: Text = "Value",
        /// `file`, `flag`, `environment`, `state` or `default`.
        pub kind: Text = "Kind",
        /// The path, the flag, or a phrase for people.
        pub source: Text = "Source",
        /// The line in that file; otherwise 0.
        pub line: u64 = "Line",
        /// Empty, or why the value is not used as it was written.
        pub note: Text = "Note",
    }
}
