//! The size rules of a Fetch response: how much each partition may add, and when there is enough to respond.

/// A response is full once the next batches of so many partitions did not fit. Each attempt may have to read an index.
const OVERFLOWS_MAX: usize = 16;

/// How much one partition may add to a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadLimit {
    pub max_bytes: usize,
    /// The first batch of a response may exceed every limit, or nobody would ever get a large batch.
    pub at_least_one: bool,
    /// `max_bytes` is the rest of the response, which is no more than the partition's own limit.
    is_rest_of_response: bool,
}

impl ReadLimit {
    /// Reads only a partition's offsets.
    pub const NO_RECORDS: Self = Self {
        max_bytes: 0,
        at_least_one: false,
        is_rest_of_response: false,
    };
}

/// The bytes of one response, while its partitions are read in order.
#[derive(Debug, Clone, Copy)]
pub struct ResponseBudget {
    min_bytes: usize,
    max_bytes: usize,
    record_bytes: usize,
    /// What counts towards the minimum: the records, and space that was too small for the next batch. Kafka fills that
    /// space with the beginning of the batch.
    filled_bytes: usize,
    /// Partitions whose next batch was larger than the rest of the response.
    overflows: usize,
}

impl ResponseBudget {
    pub fn new(min_bytes: usize, max_bytes: usize) -> Self {
        Self {
            // Nobody waits for more than a response can hold.
            min_bytes: min_bytes.min(max_bytes),
            max_bytes,
            record_bytes: 0,
            filled_bytes: 0,
            overflows: 0,
        }
    }

    /// The limit of the next partition.
    pub fn limit(&self, partition_max_bytes: usize) -> ReadLimit {
        let remaining = match self.overflows < OVERFLOWS_MAX {
            true => self.max_bytes.saturating_sub(self.record_bytes),
            false => 0,
        };
        ReadLimit {
            max_bytes: partition_max_bytes.min(remaining),
            at_least_one: self.record_bytes == 0,
            is_rest_of_response: remaining <= partition_max_bytes,
        }
    }

    /// Accounts for a read within `limit`. `has_more` says that the partition has further records to read.
    pub fn charge(&mut self, limit: ReadLimit, bytes: usize, has_more: bool) {
        self.record_bytes += bytes;
        // A response without records ends no wait: the client would ask for the same again.
        let is_truncated = has_more && self.record_bytes > 0;
        self.filled_bytes += if is_truncated {
            bytes.max(limit.max_bytes)
        } else {
            bytes
        };
        self.overflows += usize::from(is_truncated && bytes == 0 && limit.is_rest_of_response);
    }

    pub fn record_bytes(&self) -> usize {
        self.record_bytes
    }

    /// Whether the request need not wait for more records.
    pub fn is_satisfied(&self) -> bool {
        self.filled_bytes >= self.min_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Reads whole batches of these sizes, as a replica does, and returns those that it took.
    fn read<'a>(
        budget: &mut ResponseBudget,
        partition_max_bytes: usize,
        batches: &'a [usize],
    ) -> &'a [usize] {
        let limit = budget.limit(partition_max_bytes);
        let fits = |count: &usize| {
            batches[..*count].iter().sum::<usize>() <= limit.max_bytes
                || (*count == 1 && limit.at_least_one)
        };
        let count = (1..=batches.len()).take_while(fits).count();
        budget.charge(limit, batches[..count].iter().sum(), count < batches.len());
        &batches[..count]
    }

    proptest! {
        #[test]
        fn a_response_makes_progress_within_its_limits(
            min_bytes in 0..3_000usize,
            max_bytes in 0..3_000usize,
            partitions in vec((0..800usize, vec(1..500usize, 0..5)), 0..24),
        ) {
            let mut budget = ResponseBudget::new(min_bytes, max_bytes);
            let mut response: Vec<usize> = Vec::new();
            for (partition_max_bytes, batches) in &partitions {
                let taken = read(&mut budget, *partition_max_bytes, batches);
                let is_first_batch_alone = response.is_empty() && taken.len() == 1;
                prop_assert!(taken.iter().sum::<usize>() <= *partition_max_bytes || is_first_batch_alone);
                response.extend(taken);
            }
            let bytes: usize = response.iter().sum();
            let available: usize = partitions.iter().flat_map(|(_, batches)| batches).sum();
            prop_assert_eq!(budget.record_bytes(), bytes);
            prop_assert!(bytes <= max_bytes || response.len() == 1);
            prop_assert_eq!(bytes == 0, available == 0);

            // Kafka counts each partition's available bytes, up to that partition's limit.
            let kafka_bytes: usize = partitions.iter().map(|(max, batches)| batches.iter().sum::<usize>().min(*max)).sum();
            let min_bytes = min_bytes.min(max_bytes);
            prop_assert!(budget.is_satisfied() || kafka_bytes < min_bytes, "it waits where Kafka responds");
            prop_assert!(!budget.is_satisfied() || available >= min_bytes, "it responds with too little");
        }
    }

    #[test]
    fn reading_stops_after_many_batches_did_not_fit() {
        let mut budget = ResponseBudget::new(1, 100);
        read(&mut budget, 100, &[60]);
        for _ in 0..OVERFLOWS_MAX {
            assert_eq!(budget.limit(100).max_bytes, 40);
            read(&mut budget, 100, &[60]);
        }
        assert_eq!(budget.limit(100).max_bytes, 0);
    }

    #[test]
    fn partitions_with_small_limits_or_without_records_do_not_fill_a_response() {
        let mut budget = ResponseBudget::new(1, 100);
        read(&mut budget, 100, &[60]);
        for _ in 0..OVERFLOWS_MAX {
            read(&mut budget, 10, &[20]);
            budget.charge(ReadLimit::NO_RECORDS, 0, true);
        }
        assert_eq!(read(&mut budget, 100, &[40]), [40]);
    }

    #[test]
    fn records_that_are_still_in_the_bucket_end_no_wait() {
        let mut budget = ResponseBudget::new(1, 100);
        budget.charge(budget.limit(100), 0, true);
        assert!(!budget.is_satisfied());
    }
}
