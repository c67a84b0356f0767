//! What values a configuration takes, and how they may be spelled: as in Kafka, which trims them and reads numbers as
//! Java does.
//!
//! Invariant: a value in the form in which it is shown is accepted again, and means the same.

/// What values a configuration takes.
#[derive(Debug, Clone, Copy)]
pub enum Rule {
    /// A whole number between two, inclusive.
    Int(i64, i64),
    /// A number between 0 and 1.
    Ratio,
    /// One of these words.
    Word(&'static [&'static str]),
    /// `delete` and `compact`, one, both or none.
    Policies,
    /// `*`, or replicas such as `0:1`: a partition and a broker.
    Replicas,
    /// A version of Kafka, such as `0.10.2` or `2.8-IV1`.
    KafkaVersion,
}

impl Rule {
    /// What is taken, in words.
    pub fn takes(&self) -> String {
        match self {
            Rule::Int(i64::MIN, i64::MAX) => "a whole number".to_owned(),
            Rule::Int(min, i64::MAX) => format!("a whole number from {min}"),
            Rule::Int(min, max) => format!("a whole number from {min} to {max}"),
            Rule::Ratio => "a number from 0 to 1".to_owned(),
            Rule::Word(words) => words.join(" or "),
            Rule::Policies => "delete, compact, both with a comma, or nothing".to_owned(),
            Rule::Replicas => "*, or partitions and brokers such as 0:1,0:2, or nothing".to_owned(),
            Rule::KafkaVersion => "a Kafka version such as 2.8 or 3.0-IV1".to_owned(),
        }
    }

    /// The value in the form in which it is shown, if it is valid.
    pub fn read(&self, value: &str) -> Option<String> {
        match self {
            Rule::Int(min, max) => {
                let number = value.parse::<i64>().ok()?;
                (*min..=*max).contains(&number).then(|| number.to_string())
            }
            Rule::Ratio => {
                let number = value.parse::<f64>().ok()?;
                // As Java writes it: 1.0, not 1.
                (0.0..=1.0).contains(&number).then(|| format!("{number:?}"))
            }
            Rule::Word(words) => words.contains(&value).then(|| value.to_owned()),
            Rule::Policies => policies(value),
            Rule::Replicas if value == "*" => Some(value.to_owned()),
            Rule::Replicas => replicas(value),
            Rule::KafkaVersion => is_kafka_version(value).then(|| value.to_owned()),
        }
    }
}

/// Each once, in the order in which they came.
fn policies(value: &str) -> Option<String> {
    let mut words: Vec<&str> = Vec::new();
    for word in value.split(',').map(str::trim).filter(|w| !w.is_empty()) {
        if !matches!(word, "delete" | "compact") {
            return None;
        }
        if !words.contains(&word) {
            words.push(word);
        }
    }
    Some(words.join(","))
}

/// All words, without blanks.
fn replicas(value: &str) -> Option<String> {
    let words: Vec<&str> = value.split(',').map(str::trim).collect();
    let are_replicas = words.iter().all(|word| word.is_empty() || is_replica(word));
    are_replicas.then(|| words.join(","))
}

fn is_replica(word: &str) -> bool {
    let pair = word.split_once(':');
    pair.is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

fn is_kafka_version(value: &str) -> bool {
    let (release, revision) = value.split_once("-IV").unwrap_or((value, "0"));
    release.contains('.') && release.split('.').all(is_number) && is_number(revision)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}
