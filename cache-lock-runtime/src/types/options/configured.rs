//! Options that are read from a configuration.

use std::{borrow::Cow, time::Duration};

use serde::{Deserialize, Deserializer, de::Error};

use super::{LockOptions, OnLost};

/// The names are those of the attribute's arguments.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Configured {
    timeout: Option<Time>,
    expire: Option<Time>,
    renew: Option<bool>,
    max_hold: Option<Time>,
    on_lost: Option<ConfiguredOnLost>,
    background_release: Option<bool>,
    retain: Option<Time>,
    hold_at_least: Option<Time>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ConfiguredOnLost {
    Cancel,
    Finish,
}

/// A duration as people write it.
struct Time(Duration);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(deserializer)?;
        humantime::parse_duration(&text).map(Self).map_err(|error| {
            D::Error::custom(format_args!(
                "{text:?} is not a duration such as \"10s\" or \"250ms\": {error}"
            ))
        })
    }
}

impl<'de> Deserialize<'de> for LockOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let configured = Configured::deserialize(deserializer)?;
        let time = |time: Option<Time>| time.map(|Time(time)| time);
        Ok(Self {
            timeout: time(configured.timeout),
            expire: time(configured.expire),
            renew: configured.renew,
            max_hold: time(configured.max_hold),
            on_lost: configured.on_lost.map(|on_lost| match on_lost {
                ConfiguredOnLost::Cancel => OnLost::Cancel,
                ConfiguredOnLost::Finish => OnLost::Finish,
            }),
            background_release: configured.background_release,
            retain: time(configured.retain),
            hold_at_least: time(configured.hold_at_least),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_the_attribute_writes_them() {
        let read =
            |text| serde_json::from_str::<LockOptions>(text).map_err(|error| error.to_string());
        let text = r#"{ "timeout": "2s", "expire": "1m 30s", "renew": false, "max_hold": "1h",
            "on_lost": "finish", "background_release": true, "hold_at_least": "250ms" }"#;
        let seconds = Duration::from_secs;
        let options = LockOptions::new().timeout(seconds(2)).expire(seconds(90)).renew(false);
        let options = options.max_hold(seconds(3600)).on_lost(OnLost::Finish);
        let options = options.background_release(true).hold_at_least(Duration::from_millis(250));
        assert_eq!(read(text), Ok(options));
        assert_eq!(read("{}"), Ok(LockOptions::new()));
        assert_eq!(read(r#"{ "retain": "50ms" }"#), Ok(LockOptions::new().retain(seconds(1) / 20)));
        let no_unit = read(r#"{ "expire": "10" }"#).expect_err("10 of what?");
        assert!(no_unit.contains("\"10\" is not a duration such as \"10s\""), "{no_unit}");
        let unknown = read(r#"{ "expires": "10s" }"#).expect_err("a typing mistake");
        assert!(unknown.contains("unknown field `expires`"), "{unknown}");
    }
}
