//! One partition's directory in a bucket: `TOPIC-ID/PARTITION/{data,page,catalog}/NAME`. Nothing here is cached.

use crate::bucket::{Bucket, Directory, ListedObject};
use crate::error::{RemoteError, Result};
use crate::format::{
    Catalog, Entry, EntryList, ObjectBuilder, Section, new_object_id, object_id, object_name,
    summarize,
};
use bytes::Bytes;
use logd_cluster::TopicId;
use logd_proto::Uuid;
use logd_replication::partition::{Manifest, ObjectId, RangeSummary};
use logd_storage::LogKey;
use prost::Message;
use std::ops::Range;

/// Objects per page.
pub const PAGE_ENTRIES: usize = 256;

/// Far above any section that logd writes.
const SECTION_BYTES_MAX: u64 = 512 << 20;

pub const DATA: &str = "data";
pub const PAGE: &str = "page";
pub const CATALOG: &str = "catalog";

pub fn log_key(topic: Uuid, partition: i32) -> LogKey {
    LogKey {
        topic: topic.to_bytes(),
        partition: partition as u32,
    }
}

/// Downloads and verifies a section, and returns its payload.
pub async fn download(bucket: &dyn Bucket, section: &Section) -> Result<Bytes> {
    let read = match section.range.end - section.range.start {
        1..=SECTION_BYTES_MAX => bucket.get(&section.path, section.range.clone()).await,
        bytes => Err(section.damaged(format!("it has {bytes} bytes"))),
    };
    read.and_then(|bytes| section.verify(bytes))
        .inspect_err(RemoteError::count)
}

/// The objects that logd has written below a directory, by version.
pub async fn list_objects(directory: &Directory) -> Result<Vec<(ObjectId, ListedObject)>> {
    let listed = directory.list().await?.into_iter();
    let mut named: Vec<_> = listed
        .filter_map(|object| Some((object_id(&object.path)?, object)))
        .collect();
    named.sort_by_key(|(id, _)| *id);
    Ok(named)
}

#[derive(Debug, Clone)]
pub struct RemotePartition(pub Directory);

impl RemotePartition {
    pub fn new(cluster: &Directory, key: LogKey) -> Self {
        Self(
            cluster
                .join(TopicId(Uuid::from_bytes(key.topic)))
                .join(key.partition),
        )
    }

    pub fn path(&self, kind: &str, id: ObjectId) -> String {
        self.0.path_of(format_args!("{kind}/{}", object_name(id)))
    }

    pub fn section(&self, kind: &str, entry: &Entry) -> Section {
        Section {
            path: self.path(kind, entry.object),
            nonce: entry.object.nonce,
            range: entry.position..entry.end_position(),
        }
    }

    pub fn block_section(&self, object: &Entry, block: &Entry) -> Section {
        self.section(
            DATA,
            &Entry {
                object: object.object,
                ..*block
            },
        )
    }

    pub fn catalog_section(&self, object: ObjectId, length: u64) -> Section {
        self.section(
            CATALOG,
            &Entry {
                object,
                length,
                ..Entry::default()
            },
        )
    }

    pub async fn put(&self, kind: &str, object: ObjectBuilder) -> Result<()> {
        self.0
            .bucket
            .put(&self.path(kind, object.id), object.parts)
            .await
    }

    pub async fn list(&self, kind: &str) -> Result<Vec<(ObjectId, ListedObject)>> {
        list_objects(&self.0.join(kind)).await
    }

    async fn read<T: Message + Default>(&self, section: Section) -> Result<T> {
        section.decode(download(&*self.0.bucket, &section).await?)
    }

    pub async fn read_catalog(&self, id: ObjectId, bytes: u64) -> Result<Catalog> {
        let mut catalog: Catalog = self.read(self.catalog_section(id, bytes)).await?;
        catalog.manifest.catalog_bytes = bytes;
        Ok(catalog)
    }

    /// Empty if the manifest names none.
    pub async fn catalog_of(&self, manifest: &Manifest) -> Result<Catalog> {
        match manifest.catalog {
            Some(id) => self.read_catalog(id, manifest.catalog_bytes).await,
            None => Ok(Catalog::default()),
        }
    }

    pub async fn newest_catalog(&self) -> Result<Option<Catalog>> {
        self.newest_of(&self.list(CATALOG).await?).await
    }

    /// Failed attempts can leave several catalogs of one revision. The last leader's is at least as complete as the
    /// committed one.
    pub async fn newest_of(&self, listed: &[(ObjectId, ListedObject)]) -> Result<Option<Catalog>> {
        let newest = listed.last().map(|(id, _)| id.version());
        let mut candidates = Vec::new();
        for (id, object) in listed.iter().filter(|(id, _)| Some(id.version()) == newest) {
            candidates.push(self.read_catalog(*id, object.bytes).await?);
        }
        Ok(candidates.into_iter().max_by_key(|c| {
            (
                c.leader_epoch,
                c.manifest.remote.end,
                c.manifest.uploaded_ms,
            )
        }))
    }

    pub async fn read_page(&self, page: &Entry) -> Result<Vec<Entry>> {
        let mut objects = self
            .read::<EntryList>(self.section(PAGE, page))
            .await?
            .entries;
        // A repair may have truncated the page's entry.
        objects.retain(|object| object.records.start < page.records.end);
        if let Some(last) = objects.last_mut() {
            last.records.end = page.records.end;
        }
        Ok(objects)
    }

    /// The first `most` data objects of a catalog that end after an offset.
    pub async fn objects(&self, catalog: &Catalog, from: i64, most: usize) -> Result<Vec<Entry>> {
        let from = from.max(catalog.manifest.remote.start);
        let mut objects = Vec::new();
        for page in &catalog.pages {
            if page.records.end > from && objects.len() < most {
                objects.extend(
                    self.read_page(page)
                        .await?
                        .iter()
                        .filter(|object| object.records.end > from),
                );
            }
        }
        objects.extend(
            catalog
                .objects
                .iter()
                .filter(|object| object.records.end > from),
        );
        objects.truncate(most);
        Ok(objects)
    }

    /// The data objects that a catalog still leads to, and the pages that are missing or damaged.
    pub async fn reachable_objects(&self, catalog: &Catalog) -> Result<(Vec<Entry>, Vec<Entry>)> {
        let (mut objects, mut lost_pages) = (Vec::new(), Vec::new());
        for page in &catalog.pages {
            match self.read_page(page).await {
                Err(error) if error.is_data_loss() => lost_pages.push(*page),
                listed => objects.extend(listed?),
            }
        }
        objects.extend(&catalog.objects);
        objects.retain(|object| object.records.end > catalog.manifest.remote.start);
        Ok((objects, lost_pages))
    }

    /// Verifies a data object's index, which is at its end, and the blocks that have any of these offsets. Damage is not counted.
    pub async fn check_blocks(&self, object: &Entry, offsets: Range<i64>) -> Result<()> {
        let index = self.section(DATA, object);
        let payload = index.verify(self.0.bucket.get(&index.path, index.range.clone()).await?)?;
        let mut blocks = index.decode::<EntryList>(payload)?.entries;
        blocks.retain(|block| {
            block.records.start.max(offsets.start) < block.records.end.min(offsets.end)
        });
        let Some((first, last)) = blocks.first().zip(blocks.last()) else {
            return Ok(());
        };
        let bytes = self
            .0
            .bucket
            .get(&index.path, first.position..last.end_position())
            .await?;
        for block in &blocks {
            payload_in(&bytes, first.position, &self.block_section(object, block))?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Downloads a data object whole, and fails if a retained block is damaged.
    pub async fn verify_object(&self, object: &Entry, log_start: i64) -> Result<()> {
        self.read_object(object, log_start)
            .await?
            .check()
            .inspect_err(RemoteError::count)
    }

    /// Downloads a data object whole. Damage is part of the result, and is not counted.
    pub async fn read_object(&self, object: &Entry, log_start: i64) -> Result<DataObject> {
        let index = self.section(DATA, object);
        let read = async {
            if index.range.end > SECTION_BYTES_MAX {
                return Err(index.damaged("its size in the catalog is impossible"));
            }
            let bytes = self.0.bucket.get(&index.path, 0..index.range.end).await?;
            let mut blocks = Vec::new();
            for block in index
                .decode::<EntryList>(payload_in(&bytes, 0, &index)?)?
                .entries
            {
                if block.records.end <= log_start || block.records.start >= object.records.end {
                    continue;
                }
                blocks.push((
                    block,
                    payload_in(&bytes, 0, &self.block_section(object, &block)),
                ));
                tokio::task::yield_now().await;
            }
            Ok(DataObject { bytes, blocks })
        };
        match read.await {
            Err(error) if error.is_data_loss() => Ok(DataObject {
                bytes: Bytes::new(),
                blocks: vec![(*object, Err(error))],
            }),
            read => read,
        }
    }

    /// Writes a catalog for these offsets, without the objects below them. Completes its manifest, and returns it.
    pub async fn write_catalog(
        &self,
        mut catalog: Catalog,
        offsets: Range<i64>,
    ) -> Result<Manifest> {
        let (start, end) = (offsets.start, offsets.end.max(offsets.start));
        let version = (catalog.manifest.generation, catalog.manifest.revision);
        let is_retained = |entry: &Entry| entry.records.end > start;
        catalog.pages.retain(is_retained);
        catalog.objects.retain(is_retained);
        if let Some(unfinished) = &mut catalog.unfinished {
            unfinished
                .by_producer
                .retain(|_, last| last.next_offset > start);
        }
        let begun = catalog
            .epochs
            .partition_point(|epoch| epoch.offset <= start);
        catalog.epochs.drain(..begun.saturating_sub(1));
        while catalog.objects.len() >= PAGE_ENTRIES {
            let mut page = ObjectBuilder::new(new_object_id(version));
            catalog
                .pages
                .push(page.push_list(catalog.objects.drain(..PAGE_ENTRIES).collect()));
            self.put(PAGE, page).await?;
        }

        let mut retained = match catalog.pages.first() {
            Some(page) => self.read_page(page).await?,
            None => Vec::new(),
        };
        retained.retain(is_retained);
        retained.extend(catalog.pages.iter().skip(1).chain(&catalog.objects));
        let records = summarize(retained.iter().map(|entry| entry.records));
        let mut object = ObjectBuilder::new(new_object_id(version));
        catalog.manifest = Manifest {
            catalog: Some(object.id),
            catalog_bytes: 0,
            remote: RangeSummary {
                start,
                end,
                bytes: records.map_or(0, |r| r.bytes),
                max_timestamp: records.map_or(-1, |r| r.max_timestamp),
            },
            last_epoch: records.and(catalog.epochs.last()).map(|last| last.epoch),
            oldest: retained.first().map(Entry::for_retention),
            ..catalog.manifest
        };
        let catalog_bytes = object
            .push_section(vec![catalog.encode_to_vec().into()])
            .length;
        self.put(CATALOG, object).await?;
        Ok(Manifest {
            catalog_bytes,
            ..catalog.manifest
        })
    }
}

/// Verifies a section within the `bytes` that an object has from `position` on.
fn payload_in(bytes: &Bytes, position: u64, section: &Section) -> Result<Bytes> {
    let Range { start, end } = section.range;
    match start >= position && end - position <= bytes.len() as u64 {
        true => section.verify(bytes.slice((start - position) as usize..(end - position) as usize)),
        false => Err(section.damaged("a block lies beyond its end")),
    }
}

pub struct DataObject {
    pub bytes: Bytes,
    /// Those with retained records, and their payloads. An object without a readable index is one damaged block.
    pub blocks: Vec<(Entry, Result<Bytes>)>,
}

impl DataObject {
    /// Fails with the first damage.
    pub fn check(&self) -> Result<()> {
        self.blocks
            .iter()
            .try_for_each(|(_, payload)| payload.clone().map(drop))
    }
}
