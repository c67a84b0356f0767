//! Collects from the partition leaders what the consumer lag metrics need.

mod high_watermarks;
mod record_timestamps;

pub use high_watermarks::HighWatermarkCollector;
pub use record_timestamps::TimestampCollector;
