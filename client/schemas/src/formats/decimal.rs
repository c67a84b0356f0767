//! Decimals as Avro, Kafka Connect and Confluent's Protobuf type store them: a big-endian integer and a scale.

use std::fmt;

use num_bigint::BigInt;

/// Converting takes quadratic time. PostgreSQL's declared precision ends at 1,000 digits.
const DIGITS_MAX: usize = 1_200;
const BYTES_MAX: usize = 500;

/// The number `unscaled` × 10^-`scale`.
pub(super) struct Decimal {
    unscaled: BigInt,
    pub scale: i32,
}

impl Decimal {
    pub fn from_bytes(bytes: &[u8], scale: i32) -> Result<Decimal, String> {
        if bytes.len() > BYTES_MAX {
            return Err(format!("a decimal has more than {BYTES_MAX} bytes"));
        }
        let unscaled = BigInt::from_signed_bytes_be(bytes);
        Ok(Decimal { unscaled, scale })
    }

    /// Reads text such as `-12.50` or `125E+3`.
    pub fn parse(text: &str) -> Option<Decimal> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let unsigned = whole.strip_prefix('-').unwrap_or(whole);
        let mut digits = unsigned.bytes().chain(fraction.bytes());
        if unsigned.len() + fraction.len() > DIGITS_MAX || !digits.all(|b| b.is_ascii_digit()) {
            return None;
        }
        let scale = (fraction.len() as i64).checked_sub(exponent.parse().ok()?)?;
        Some(Decimal {
            unscaled: format!("{whole}{fraction}").parse().ok()?,
            scale: scale.try_into().ok()?,
        })
    }

    /// The same number with another scale. `None` if that would round it.
    pub fn with_scale(self, scale: i32) -> Option<Decimal> {
        let shift = scale.abs_diff(self.scale);
        let factor = (shift as usize <= DIGITS_MAX).then(|| BigInt::from(10).pow(shift))?;
        let unscaled = match scale >= self.scale {
            true => self.unscaled * factor,
            false if &self.unscaled % &factor == BigInt::ZERO => self.unscaled / factor,
            false => return None,
        };
        Some(Decimal { unscaled, scale })
    }

    /// The number of digits.
    pub fn precision(&self) -> usize {
        self.unscaled.magnitude().to_string().len()
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        self.unscaled.to_signed_bytes_be()
    }
}

/// Reads a whole number that is written as a float, such as `7.0` or `1e3`. From 2^53, its writer may have rounded it.
pub(super) fn whole_float(text: &str) -> Option<i64> {
    let number = i64::try_from(Decimal::parse(text)?.with_scale(0)?.unscaled).ok()?;
    (number.unsigned_abs() < 1 << f64::MANTISSA_DIGITS).then_some(number)
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match usize::try_from(self.scale) {
            Ok(0) => write!(f, "{}", self.unscaled),
            Ok(scale) if scale < DIGITS_MAX => {
                let digits = format!("{:0>1$}", self.unscaled.magnitude().to_string(), scale + 1);
                let (whole, fraction) = digits.split_at(digits.len() - scale);
                let sign = if self.unscaled < BigInt::ZERO {
                    "-"
                } else {
                    ""
                };
                write!(f, "{sign}{whole}.{fraction}")
            }
            _ => write!(f, "{}E{:+}", self.unscaled, -i64::from(self.scale)),
        }
    }
}
