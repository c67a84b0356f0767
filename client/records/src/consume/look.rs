//! How records are written: by a template, as JSON, or as CSV.

use std::io::{self, IsTerminal};

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::Format;
use logd_client_core::ConsumedRecord;

use super::csv;
use super::format::{self, Template};

#[derive(Debug)]
pub struct Look {
    how: How,
    /// Stored control characters must not reach it.
    is_terminal: bool,
}

#[derive(Debug)]
enum How {
    Template(Template),
    Json,
    Csv,
}

impl Look {
    /// As the user wants it. `raw` trusts the records also on a terminal.
    pub fn new(context: &Context, template: Template, raw: bool) -> Look {
        let how = match context.out.format {
            _ if context.csv => How::Csv,
            Format::Table => How::Template(template),
            Format::Json => How::Json,
        };
        let is_terminal = !raw && io::stdout().is_terminal();
        Look { how, is_terminal }
    }

    /// What stands before all records.
    pub fn begin(&self, to: &mut Vec<u8>) -> Result<(), Failure> {
        match self.how {
            How::Csv => csv::write_columns(to).map_err(|error| unwritten(&error)),
            _ => Ok(()),
        }
    }

    pub fn write(&self, records: &[ConsumedRecord], to: &mut Vec<u8>) -> Result<(), Failure> {
        for record in records {
            match &self.how {
                How::Template(template) => template.write(record, self.is_terminal, to),
                How::Json => format::write_json(record, self.is_terminal, to)
                    .map_err(|error| unwritten(&error))?,
                How::Csv => {
                    csv::write(record, self.is_terminal, to).map_err(|error| unwritten(&error))?;
                }
            }
        }
        Ok(())
    }
}

fn unwritten(error: &impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Failed, format!("cannot write a record: {error}"))
}
