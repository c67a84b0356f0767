//! The files in a broker's data directory.

use super::Broker;
use std::path::PathBuf;

impl Broker {
    pub fn membership_file(&self) -> String {
        std::fs::read_to_string(self.data.path().join("cluster.json")).expect("a membership file")
    }

    pub fn write_membership_file(&self, contents: &str) {
        std::fs::write(self.data.path().join("cluster.json"), contents).expect("written");
    }

    /// Whether a folder of one of the topic's partitions lies on its disk.
    pub fn holds(&self, topic_id: &str) -> bool {
        let folders = std::fs::read_dir(self.data.path().join("logs"));
        let mut names = folders.into_iter().flatten().flatten();
        names.any(|e| e.file_name().to_string_lossy().contains(topic_id))
    }

    /// Segments of the topic's partitions on its disk.
    pub fn segments_of(&self, topic_id: &str) -> usize {
        self.segment_files(topic_id).len()
    }

    /// Those segments, the oldest of each partition first.
    pub fn segment_files(&self, topic_id: &str) -> Vec<PathBuf> {
        let folders = std::fs::read_dir(self.data.path().join("logs"));
        let of_topic = |e: &std::fs::DirEntry| e.file_name().to_string_lossy().contains(topic_id);
        let folders = folders.into_iter().flatten().flatten().filter(of_topic);
        let files =
            folders.flat_map(|folder| std::fs::read_dir(folder.path()).into_iter().flatten());
        let names = files.flatten().map(|file| file.path());
        let segments = names.filter(|file| file.extension().is_some_and(|e| e == "log"));
        let mut segments: Vec<PathBuf> = segments.collect();
        segments.sort();
        segments
    }

    /// Folders of logs that are there, or on their way out.
    pub fn logs_and_trash(&self) -> Vec<PathBuf> {
        let folders = ["logs", "trash"].map(|name| std::fs::read_dir(self.data.path().join(name)));
        let entries = folders.into_iter().flatten().flatten().flatten();
        entries.map(|entry| entry.path()).collect()
    }

    /// Files of its data directory that have no name any more but are open or mapped.
    pub fn deleted_files(&self) -> Vec<String> {
        let proc = PathBuf::from(format!("/proc/{}", self.pid()));
        let maps = std::fs::read_to_string(proc.join("maps")).expect("its maps");
        let mut held: Vec<String> = maps.lines().map(str::to_owned).collect();
        for fd in std::fs::read_dir(proc.join("fd")).expect("its descriptors") {
            let target = fd.and_then(|fd| std::fs::read_link(fd.path()));
            held.extend(target.map(|t| t.display().to_string()));
        }
        held.retain(|file| file.ends_with("(deleted)") && file.contains("/trash/"));
        held
    }
}
