//! How the end of a certificate's validity is shown.

use jiff::Timestamp;

const DAY_SECONDS: i64 = 24 * 60 * 60;

/// The day of a time in milliseconds, in UTC.
pub fn date(milliseconds: i64) -> String {
    let time = Timestamp::from_millisecond(milliseconds);
    time.map(|time| time.strftime("%Y-%m-%d").to_string())
        .unwrap_or_default()
}

/// For how many days a certificate is still valid.
pub fn days_left(expiration: i64) -> i64 {
    days(expiration - Timestamp::now().as_second())
}

/// Rounds away from zero: the last valid hour counts as one day, and the first expired hour as
/// minus one.
fn days(seconds: i64) -> i64 {
    match seconds {
        ..=0 => seconds.div_euclid(DAY_SECONDS),
        _ => (seconds - 1) / DAY_SECONDS + 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_positive_while_a_certificate_is_valid() {
        let hour = 60 * 60;
        assert_eq!([1, hour, 24 * hour, 25 * hour].map(days), [1, 1, 1, 2]);
        assert_eq!([-1, -hour, -25 * hour].map(days), [-1, -1, -2]);
    }
}
