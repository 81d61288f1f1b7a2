use jiff::ToSpan;
use jiff::civil::{Date, DateTime, Time, Weekday};
use jiff::tz::TimeZone;
use serde::Serialize;
use time::{Duration, OffsetDateTime};
use utoipa::ToSchema;

use super::{Day, FieldError, FieldErrors, NewSlot, Title, Window};

/// The maximum number of slots in a series.
const MOST: usize = 400;

/// A request for slots at the same local time on several days.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
pub struct Series {
    /// 1 to 100 characters.
    #[schema(min_length = 1, max_length = 100, example = "Yoga")]
    pub title: String,
    /// The first day.
    #[schema(format = Date, example = "2027-03-22")]
    pub day: String,
    /// When each slot starts, on the clocks of `zone`.
    #[schema(example = "09:00")]
    pub from: String,
    /// When each slot ends, later on the same day. `00:00` is the end of that day.
    #[schema(example = "10:00")]
    pub to: String,
    /// The time zone, by its IANA name. A slot keeps its local time when daylight saving time
    /// begins or ends.
    #[schema(example = "Europe/Berlin")]
    pub zone: String,
    /// Which days have a slot: `daily`, `weekdays` (Monday to Friday), or `weekly`.
    #[schema(example = "weekdays")]
    pub repeat: String,
    /// The last day. If it is empty, only the first day has a slot.
    #[schema(example = "2027-04-02")]
    pub until: String,
}

/// Which days of a series have a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeat {
    /// Each day.
    Daily,
    /// Monday to Friday.
    Weekdays,
    /// The weekday of the first day.
    Weekly,
}

impl Repeat {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::Daily, Self::Weekdays, Self::Weekly];

    /// Its name in a request.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Daily => "daily",
            Self::Weekdays => "weekdays",
            Self::Weekly => "weekly",
        }
    }

    fn includes(self, day: Date, first: Date) -> bool {
        match self {
            Self::Daily => true,
            Self::Weekdays => !matches!(day.weekday(), Weekday::Saturday | Weekday::Sunday),
            Self::Weekly => day.weekday() == first.weekday(),
        }
    }
}

impl Series {
    /// The slots to create, in order.
    ///
    /// # Errors
    /// Each field that is wrong.
    pub fn slots(&self, window: Window) -> Result<Vec<NewSlot>, Vec<FieldError>> {
        let mut errors = FieldErrors::default();
        let title = errors.take(Title::parse(&self.title));
        let first = errors.take(date("day", &self.day));
        let last = match self.until.as_str() {
            "" => first,
            until => errors.take(date("until", until)),
        };
        let from = errors.take(clock("from", &self.from));
        let to = errors.take(clock("to", &self.to));
        let zone = errors.take(zone(&self.zone));
        let repeat = Repeat::ALL.into_iter().find(|repeat| repeat.name() == self.repeat);
        let wrong = || FieldError::new("repeat", "must be `daily`, `weekdays` or `weekly`");
        let repeat = errors.take(repeat.ok_or_else(wrong));
        if let (Some(from), Some(to)) = (from, to)
            && !length(from, to).is_positive()
        {
            errors.push(FieldError::new("to", "must be later than the start, on the same day"));
        }
        let errors = errors.into_vec();
        let (Some(title), Some(first), Some(last), Some(from), Some(to), Some(zone), Some(repeat)) =
            (title, first, last, from, to, zone, repeat)
        else {
            return Err(errors);
        };
        if !errors.is_empty() {
            return Err(errors);
        }
        let length = length(from, to);

        let days = first.series(1.day()).take_while(|day| *day <= last);
        let wrong = |field, message: &str| Err(vec![FieldError::new(field, message)]);
        let mut slots = Vec::new();
        for day in days.filter(|day| repeat.includes(*day, first)) {
            let field = if slots.is_empty() { "day" } else { "until" };
            if slots.len() == MOST {
                return wrong(field, "must leave 400 slots at most");
            }
            let Some(starts) = moment(&zone, day.to_datetime(from)) else {
                return wrong(field, "is too far away");
            };
            if let Err(message) = window.check(starts) {
                return wrong(field, &message);
            }
            slots.push(NewSlot { title: title.clone(), starts, ends: starts + length });
        }
        if slots.is_empty() {
            return wrong("until", "must not be before the first slot");
        }
        Ok(slots)
    }
}

fn length(from: Time, to: Time) -> Duration {
    let difference = Duration::seconds(from.duration_until(to).as_secs());

    if to == Time::midnight() { difference + Duration::DAY } else { difference }
}

fn date(field: &'static str, text: &str) -> Result<Date, FieldError> {
    // Parse with `Day` first: it accepts one spelling, whereas jiff accepts several.
    let day = Day::parse(text).ok().and_then(|day| day.to_string().parse().ok());
    day.ok_or_else(|| FieldError::new(field, "must be a date such as 2027-01-31"))
}

fn clock(field: &'static str, text: &str) -> Result<Time, FieldError> {
    let time = (text.len() == 5).then(|| Time::strptime("%H:%M", text).ok()).flatten();
    time.ok_or_else(|| FieldError::new(field, "must be a time of day such as 09:00"))
}

fn zone(name: &str) -> Result<TimeZone, FieldError> {
    let wrong = |_| FieldError::new("zone", "must be a time zone such as Europe/Berlin");
    TimeZone::get(name).map_err(wrong)
}

/// Converts a local time in `zone` to an instant. A time that is skipped in spring moves later by
/// the length of the gap. A time that occurs twice in autumn resolves to the first occurrence.
fn moment(zone: &TimeZone, local: DateTime) -> Option<OffsetDateTime> {
    let moment = zone.to_timestamp(local).ok()?;
    OffsetDateTime::from_unix_timestamp(moment.as_second()).ok()
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::{Series, Window};

    /// Around the night in which clocks in Berlin go from 2 to 3.
    fn series() -> Series {
        Series {
            title: "Yoga".to_owned(),
            day: "2027-03-26".to_owned(),
            from: "09:00".to_owned(),
            to: "10:30".to_owned(),
            zone: "Europe/Berlin".to_owned(),
            repeat: "weekdays".to_owned(),
            until: "2027-03-30".to_owned(),
        }
    }

    fn starts(series: &Series) -> Vec<String> {
        let slots = series.slots(Window::ALWAYS).expect("it is right");
        slots.iter().map(|slot| format!("{}", slot.starts)).collect()
    }

    #[test]
    fn a_series_keeps_its_local_time_when_clocks_change() {
        let spring = series();
        let utc = |text: &str| format!("{text}:00.0 +00:00:00");
        let expected = ["2027-03-26 8:00", "2027-03-29 7:00", "2027-03-30 7:00"].map(utc);
        assert_eq!(starts(&spring), expected, "without the weekend");
        let autumn = Series {
            day: "2027-10-24".to_owned(),
            until: "2027-11-01".to_owned(),
            repeat: "weekly".to_owned(),
            ..series()
        };
        assert_eq!(starts(&autumn), ["2027-10-24 7:00", "2027-10-31 8:00"].map(utc));
        for slot in spring.slots(Window::ALWAYS).expect("it is right") {
            assert_eq!(slot.ends - slot.starts, time::Duration::minutes(90));
        }
    }

    #[test]
    fn a_skipped_time_moves_later_and_an_ambiguous_time_is_the_earlier_one() {
        let night = |day: &str| Series {
            day: day.to_owned(),
            from: "02:30".to_owned(),
            to: "03:00".to_owned(),
            repeat: "daily".to_owned(),
            until: String::new(),
            ..series()
        };
        for (day, at) in [
            ("2027-03-28", datetime!(2027-03-28 01:30 UTC)),
            ("2027-10-31", datetime!(2027-10-31 00:30 UTC)),
        ] {
            let slots = night(day).slots(Window::ALWAYS).expect("it is right");
            assert_eq!(slots.len(), 1, "without a last day there is one");
            assert_eq!((slots[0].starts, slots[0].ends), (at, at + time::Duration::minutes(30)));
        }
    }

    #[test]
    fn a_slot_may_end_at_midnight() {
        let late = Series { from: "23:00".to_owned(), to: "00:00".to_owned(), ..series() };

        let slots = late.slots(Window::ALWAYS).expect("it is right");

        assert_eq!(slots[0].starts, datetime!(2027-03-26 22:00 UTC));
        assert_eq!(slots[0].ends, datetime!(2027-03-26 23:00 UTC));
    }

    #[test]
    fn each_invalid_field_is_reported() {
        let fields = |series: &Series, window| {
            let errors = series.slots(window).expect_err("it is wrong");
            errors.into_iter().map(|error| error.field).collect::<Vec<_>>()
        };
        let all = ["title", "day", "from", "to", "zone", "repeat"];
        assert_eq!(fields(&Series::default(), Window::ALWAYS), all);
        let two = Series { title: String::new(), to: "08:00".to_owned(), ..series() };
        assert_eq!(fields(&two, Window::ALWAYS), ["title", "to"]);
        let change = |change: fn(&mut Series)| {
            let mut series = series();
            change(&mut series);
            series
        };
        let ahead = Window::ahead_of(datetime!(2027-03-26 07:59 UTC), time::Duration::days(366));
        assert!(series().slots(ahead).is_ok());
        for (wrong, field) in [
            (change(|series| series.title = "Yo\u{200b}ga".to_owned()), "title"),
            (change(|series| series.day = "2027-3-26".to_owned()), "day"),
            (change(|series| series.day = "2027-03-25".to_owned()), "day"),
            (change(|series| series.from = "9:00".to_owned()), "from"),
            (change(|series| series.from = "24:00".to_owned()), "from"),
            (change(|series| series.to = "09:00".to_owned()), "to"),
            (change(|series| series.zone = "Europe/Atlantis".to_owned()), "zone"),
            (change(|series| series.zone = "../../etc/passwd".to_owned()), "zone"),
            (change(|series| series.repeat = "yearly".to_owned()), "repeat"),
            (change(|series| series.until = "2027-03-25".to_owned()), "until"),
            (change(|series| series.until = "2028-03-27".to_owned()), "until"),
            (change(|series| series.until = "9999-12-31".to_owned()), "until"),
        ] {
            assert_eq!(fields(&wrong, ahead), [field], "{wrong:?}");
        }
        let long = change(|series| series.until = "9999-12-31".to_owned());
        assert_eq!(fields(&long, Window::ALWAYS), ["until"], "it has too many slots");
    }
}
