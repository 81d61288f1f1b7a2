//! Formats numbers, and lays out tables in Markdown and for a terminal.

/// Rows of cells. The first row is the header.
pub(super) type Table = Vec<Vec<String>>;

pub(super) fn markdown(table: &Table) -> String {
    let mut text = String::new();
    for (index, line) in table.iter().enumerate() {
        text += &format!("| {} |\n", line.join(" | "));
        if index == 0 {
            // Align names left and numbers right.
            let rule = line.iter().enumerate().map(|(column, _)| match column {
                0 | 1 => "---",
                _ => "--:",
            });
            text += &format!("|{}|\n", rule.collect::<Vec<_>>().join("|"));
        }
    }
    text
}

pub(super) fn for_terminal(table: &Table) -> String {
    let columns = table.first().map_or(0, Vec::len);
    let width = |column: usize| table.iter().map(|line| line[column].chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or_default()).collect();
    let mut text = String::new();
    for line in table {
        let cells = line.iter().zip(&widths).enumerate().map(|(column, (cell, &width))| {
            if column < 2 { format!("{cell:width$}") } else { format!("{cell:>width$}") }
        });
        text += cells.collect::<Vec<_>>().join("  ").trim_end();
        text.push('\n');
    }
    text
}

/// Formats a value with three digits.
pub(super) fn digits(value: f64) -> String {
    if !value.is_finite() {
        return "-".to_owned();
    }
    let decimals = match value.abs() {
        0.0 => 0,
        value if value < 0.0995 => 3,
        value if value < 9.995 => 2,
        value if value < 99.95 => 1,
        _ => 0,
    };
    format!("{value:.decimals$}")
}

/// Formats the operations a second, given the microseconds of each. The result has three
/// significant digits and a thousands separator.
pub(super) fn rate(us_each: f64) -> String {
    let rate = 1e6 / us_each;
    if !(999.5..999_500.0).contains(&rate) {
        return digits(rate);
    }
    let step = 10_f64.powf(rate.log10().floor() - 2.0);
    let rounded = ((rate / step).round() * step) as u64;
    format!("{},{:03}", rounded / 1000, rounded % 1000)
}

/// Formats a time in microseconds with a suitable unit.
pub(super) fn time(us: f64) -> String {
    if !us.is_finite() {
        return "-".to_owned();
    }
    match us {
        us if us < 999.5 => format!("{} µs", digits(us)),
        us if us < 999_500.0 => format!("{} ms", digits(us / 1e3)),
        us => format!("{} s", digits(us / 1e6)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_digits() {
        assert_eq!(digits(0.0), "0");
        assert_eq!(digits(0.0456), "0.046");
        assert_eq!(digits(1.234), "1.23");
        assert_eq!(digits(12.34), "12.3");
        assert_eq!(digits(1234.5), "1234");
        assert_eq!(time(0.25), "0.25 µs");
        assert_eq!(time(1_500.0), "1.50 ms");
        assert_eq!(time(2_000_000.0), "2.00 s");
        assert_eq!(time(f64::NAN), "-");
    }

    #[test]
    fn rates_have_three_digits_and_a_separator() {
        let rates = [226.4, 999.7, 1_046.0, 26_249.0, 99_970.0, f64::NAN];
        assert_eq!(
            rates.map(|each| rate(1e6 / each)),
            ["226", "1,000", "1,050", "26,200", "100,000", "-"]
        );
    }

    #[test]
    fn tables_line_up() {
        let table = vec![
            vec!["a".to_owned(), "b".to_owned(), "c".to_owned()],
            vec!["long".to_owned(), String::new(), "100".to_owned()],
        ];
        assert_eq!(for_terminal(&table), "a     b    c\nlong     100\n");
        assert_eq!(markdown(&table), "| a | b | c |\n|---|---|--:|\n| long |  | 100 |\n");
    }
}
