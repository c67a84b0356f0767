//! What the translation needs to know about the machine.

use logd_text::Text;
use std::io;
use std::path::Path;

pub(in crate::config::start) trait Host {
    /// Kafka advertises it for a listener without a host.
    fn name(&self) -> String;
    fn exists(&self, path: &Path) -> bool;
    fn open(&self, path: &Path) -> io::Result<Text>;

    /// For a file whose comments may be in any encoding; see [`Text::lossy`].
    fn read(&self, path: &Path) -> io::Result<String> {
        self.open(path).map(Text::lossy)
    }
}

pub(in crate::config::start) struct LocalHost;

impl Host for LocalHost {
    fn name(&self) -> String {
        let system = rustix::system::uname();
        system.nodename().to_string_lossy().into_owned()
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn open(&self, path: &Path) -> io::Result<Text> {
        Text::open(path)
    }
}
