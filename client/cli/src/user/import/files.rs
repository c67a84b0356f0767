//! Reads the input line by line, because a metadata log can have gigabytes, and tells its two forms apart.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;

use logctl_common::failure::{Exit, Failure};
use logd_text::{Stream, Text};

use super::credentials::SourceUsers;
use super::metadata_dump::MetadataDump;
use super::zookeeper_nodes::ZooKeeperNodes;

/// Twice the size of Kafka's largest metadata batch.
const LINE_BYTES_MAX: u64 = 16 << 20;

pub fn read(paths: &[PathBuf]) -> Result<SourceUsers, Failure> {
    let mut input = Input::default();
    for path in paths {
        let name = path.display().to_string();
        let result = match name.as_str() {
            "-" => input.read_file(&mut io::stdin()),
            _ => {
                input.read_file(&mut File::open(path).map_err(|error| Failure::io(&name, &error))?)
            }
        };
        result.map_err(|why| unusable(format!("{name}: {why}")))?;
    }
    input.finish().map_err(unusable)
}

fn unusable(why: String) -> Failure {
    Failure::new(Exit::Failed, why)
        .hint("nothing was changed; `logctl help user import` describes the input")
}

#[derive(Default)]
pub struct Input {
    dump: MetadataDump,
    nodes: ZooKeeperNodes,
    dump_files: usize,
    node_files: usize,
}

impl Input {
    pub fn read_file(&mut self, file: &mut dyn Read) -> Result<(), String> {
        let mut file = BufReader::new(Stream::new(file, None));
        let (mut is_dump, mut has_nodes, mut bytes) = (false, false, Vec::new());
        for number in 1_u64.. {
            bytes.clear();
            if (&mut file)
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut bytes)
                .map_err(|error| error.to_string())?
                == 0
            {
                break;
            }
            let at_line = |why: &str| format!("line {number}: {why}");
            // Decoding each line separately also drops the byte order marks of concatenated files.
            let line = Text::decode(&bytes).lossy();
            let line = line.trim_end();
            let has_credential = || {
                ["SCRAM_CREDENTIAL_RECORD", "stored_key"]
                    .iter()
                    .any(|word| line.contains(word))
            };
            if bytes.contains(&0) {
                return Err(at_line(
                    "this is not UTF-8 text: pass the output of Kafka's tool, not one of its data files",
                ));
            } else if !bytes.ends_with(b"\n") {
                // A cut line may look complete, and the lines after it could have deleted users.
                return Err(at_line(
                    "it is truncated or too long; if the file is complete, end it with a line break",
                ));
            } else if str::from_utf8(&bytes).is_err() && has_credential() {
                return Err(at_line("this is not UTF-8 text: save the file as UTF-8"));
            } else if self.dump.read_line(line).map_err(at_line)? {
                is_dump = true;
            } else if self.nodes.read_line(line).map_err(at_line)? {
                has_nodes = true;
            } else if has_credential() {
                // Other lines are the tools' banners and log messages.
                return Err(at_line(
                    "it has a credential in an unknown form: pass the tool's whole output, without --skip-record-metadata",
                ));
            }
        }
        self.dump_files += usize::from(is_dump);
        self.node_files += usize::from(has_nodes);
        match is_dump || has_nodes {
            true => Ok(()),
            false => Err(
                "it is neither a dump of Kafka's metadata nor a list of ZooKeeper's users".into(),
            ),
        }
    }

    pub fn finish(self) -> Result<SourceUsers, String> {
        let users = match (self.dump_files, self.node_files) {
            (_, 0) => self.dump.finish()?,
            (0, 1) => self.nodes.finish()?,
            _ => return Err("a list of ZooKeeper's users must be the only file: an older one could have deleted users".into()),
        };
        match users.is_empty() {
            true => Err("the input has no SCRAM credentials".into()),
            false => Ok(users),
        }
    }
}
