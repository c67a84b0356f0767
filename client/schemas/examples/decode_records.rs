//! Decodes the records on stdin, each after its 32-bit length, and prints them as JSON lines. The argument is a schema
//! file. `benches/scripts/bench_schemas.py` measures this program.

use std::error::Error;
use std::io::{self, BufRead, BufWriter, Read, Write};
use std::path::Path;

use logd_schemas::{Decoder, Schema};

fn main() -> Result<(), Box<dyn Error>> {
    let file = std::env::args_os().nth(1).ok_or("name a schema file")?;
    let decoder = Decoder::new(&Schema::read(Path::new(&file))?, None)?;
    let (mut input, mut output) = (io::stdin().lock(), BufWriter::new(io::stdout().lock()));
    let mut record = Vec::new();
    while !input.fill_buf()?.is_empty() {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        record.clear();
        let mut limited = input.by_ref().take(u32::from_be_bytes(length).into());
        limited.read_to_end(&mut record)?;
        output.write_all(&decoder.decode(&record)?.json)?;
        output.write_all(b"\n")?;
    }
    Ok(output.flush()?)
}
