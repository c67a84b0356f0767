//! What a form does if it is sent twice, was changed after its preview, or asks for something harmful.

use super::browser::{Browser, Page};
use crate::common::Broker;
use crate::secure_cluster::client;
use logd_client::{Admin, Client, CommittedOffset, NewTopic, OffsetAt, Record};

struct Console {
    _broker: Broker,
    browser: Browser,
    client: Client,
    admin: Admin,
}

/// The hidden fields of the page's form.
fn hidden(page: &Page) -> String {
    let id = page.after("name=\"submission\" value=\"");
    format!("csrf={}&submission={id}", page.csrf_token())
}

/// The field that the page marks as wrong.
fn invalid_field(page: &Page) -> &str {
    let marked = page.body.split_once("\" aria-invalid=\"true\"");
    marked.map_or("", |(before, _)| {
        before.rsplit('"').next().expect("a field")
    })
}

impl Console {
    async fn start(settings: &[(&str, &str)]) -> Self {
        let broker = Broker::start_with(settings);
        let client = client(&[broker.kafka], None);
        Self {
            browser: Browser::of(broker.admin).await,
            admin: client.admin(),
            client,
            _broker: broker,
        }
    }

    /// The topic `orders`, with two partitions of 300 records. The group `billing` is at offset 10 of the first.
    async fn with_group() -> Self {
        let console = Self::start(&[]).await;
        let topic = NewTopic::new("orders").partitions(2);
        console.admin.create_topic(&topic).await.expect("a topic");
        let records = (0..600).map(|n| Record::value("x").partition(n % 2));
        console.produce("orders", records).await;
        console.commit(10).await;
        console
    }

    async fn produce(&self, topic: &str, records: impl Iterator<Item = Record>) {
        let (producer, mut deliveries) = (self.client.producer().build(), Vec::new());
        for record in records {
            deliveries.push(producer.send(topic, record).await.expect("a queued record"));
        }
        for delivery in deliveries {
            delivery.await.expect("a stored record");
        }
    }

    async fn commit(&self, offset: i64) {
        let offsets = [CommittedOffset {
            topic: "orders".into(),
            partition: 0,
            offset,
            metadata: String::new(),
        }];
        let committed = self.admin.alter_group_offsets("billing", &offsets).await;
        committed.expect("a commit");
    }

    async fn committed(&self) -> Vec<i64> {
        let offsets = self
            .admin
            .list_group_offsets("billing")
            .await
            .expect("offsets");
        offsets.iter().map(|at| at.offset).collect()
    }

    async fn end_offset(&self, topic: &str) -> i64 {
        let partition = [(topic.to_owned(), 0)];
        let found = self.admin.list_offsets(&partition, OffsetAt::End).await;
        found.expect("a response")[0].offset.expect("an offset")
    }

    /// The hidden fields and the plan of a preview.
    async fn preview(&self, path: &str) -> String {
        let prefix = "name=\"plan\" value=\"";
        let page = self.browser.until_shown(path, prefix).await;
        let is_partial = page.body.contains("name=\"is_partial\"");
        let plan = page.after(prefix).replace(' ', "+");
        format!("{}&is_partial={is_partial}&plan={plan}", hidden(&page))
    }

    /// Sends a form twice at once, and again after the answers. All three must lead to the same page.
    async fn send_repeatedly(&self, path: &str, form: &str) -> String {
        let post = || self.browser.post(path, form);
        let (first, second) = tokio::join!(post(), post());
        let third = post().await;
        for page in [&first, &second, &third] {
            assert_eq!(page.status, 303, "{path}: {page:?}");
            assert_eq!(page.header("location"), first.header("location"));
        }
        first.header("location").to_owned()
    }

    async fn submit_repeatedly(&self, path: &str, fields: &str) -> String {
        let page = self.browser.until_shown(path, "name=\"submission\"").await;
        let form = format!("{}&{fields}", hidden(&page));
        self.send_repeatedly(path, &form).await
    }
}

#[tokio::test]
async fn a_repeated_form_has_one_effect_and_reports_it() {
    let console = Console::with_group().await;
    let reset = "/console/groups/reset?id=billing&to=%2B100";
    let form = format!("{}&to=%2B100", console.preview(reset).await);
    let location = console.send_repeatedly(reset, &form).await;
    assert!(location.ends_with("&reset"), "{location}");
    assert_eq!(console.committed().await, [110]);

    let create = console.submit_repeatedly("/console/create-topic", "name=made&partitions=1");
    assert!(create.await.ends_with("done=created"));
    // A second form with the same input is a second record.
    for records in 1..=2 {
        let produce = console.submit_repeatedly("/console/topics/made/produce", "value=x");
        assert!(produce.await.ends_with("?produced"));
        assert_eq!(console.end_offset("made").await, records);
    }
    for (path, fields, done) in [
        ("topics/made/add-partitions", "total=2", "added"),
        ("topics/made/delete", "confirmation=made", "deleted"),
        ("groups/delete?id=billing", "", "deleted"),
        (
            "security/users/create",
            "name=ann&password=secret&repeated=secret",
            "user-created",
        ),
        (
            "security/users/delete?name=ann",
            "name=ann&confirmation=ann",
            "user-deleted",
        ),
    ] {
        let path = format!("/console/{path}");
        let location = console.submit_repeatedly(&path, fields).await;
        assert!(location.ends_with(&format!("done={done}")), "{location}");
    }
}

#[tokio::test]
async fn a_reset_applies_only_a_whole_preview_of_what_the_form_shows() {
    let console = Console::with_group().await;
    let (browser, reset) = (&console.browser, "/console/groups/reset?id=billing&to=20");
    let previewed = console.preview(reset).await;
    for fields in ["to=30", "to=20&topic=orders"] {
        let page = browser.post(reset, &format!("{previewed}&{fields}")).await;
        assert!(
            page.status == 409 && page.body.contains("you changed the form"),
            "{page:?}"
        );
        assert_eq!(console.committed().await, [10]);
    }

    // The same plan in another tab finds its work done.
    for form in [previewed, console.preview(reset).await] {
        let page = browser.post(reset, &format!("{form}&to=20")).await;
        assert_eq!((page.status, console.committed().await), (303, vec![20]));
    }

    // The second partition has no commit from which to count.
    let reset = "/console/groups/reset?id=billing&to=-5&topic=orders";
    let form = format!("{}&to=-5&topic=orders", console.preview(reset).await);
    for (confirmation, status, offset) in [("", 409, 20), ("&allows_partial=true", 303, 15)] {
        let page = browser.post(reset, &format!("{form}{confirmation}")).await;
        assert_eq!(
            (page.status, console.committed().await),
            (status, vec![offset])
        );
    }
}

#[cfg(feature = "registry")]
#[tokio::test]
async fn only_the_schema_that_was_checked_is_registered() {
    let console = Console::start(&[("LOGD_SCHEMA_REGISTRY__LISTEN", "127.0.0.1:0")]).await;
    let (browser, path) = (&console.browser, "/console/schemas/register");
    let fields = |schema: &str| format!("subject=s&schema_type=AVRO&schema=%22{schema}%22");
    let digest = "name=\"checked\" value=\"";
    let register = |page: &Page, schema: &str| {
        format!(
            "{}&checked={}&{}",
            hidden(page),
            page.after(digest),
            fields(schema)
        )
    };
    let first = fields("int");
    let check = || browser.submit(path, &first);
    let checked = crate::common::until_seen("a verdict", check, |page| page.status == 200).await;
    let corrected = browser.post(path, &register(&checked, "long")).await;
    assert!(
        corrected.body.contains("Nothing was registered"),
        "{corrected:?}"
    );
    let form = register(&corrected, "long");
    let location = console.send_repeatedly(path, &form).await;
    assert!(location.contains("version=1&"), "{location}");
    browser.until_shown(&location, "&quot;long&quot;").await;

    let malformed = browser.submit(path, &fields("%22")).await;
    assert!(!malformed.body.contains(digest), "{malformed:?}");
}

#[cfg(feature = "registry")]
#[tokio::test]
async fn a_key_that_is_stored_with_an_older_schema_is_not_missed() {
    let console = Console::start(&[("LOGD_SCHEMA_REGISTRY__LISTEN", "127.0.0.1:0")]).await;
    let topic = NewTopic::new("users").partitions(1);
    let topic = topic.config("cleanup.policy", "compact");
    console.admin.create_topic(&topic).await.unwrap();
    let (browser, produce) = (&console.browser, "/console/topics/users/produce");
    for (schema, key) in [("int", 1), ("long", 2)] {
        let path = "/console/schemas/register";
        let fields = format!("subject=users-key&schema_type=AVRO&schema=%22{schema}%22");
        let check = || browser.submit(path, &fields);
        let page = crate::common::until_seen("a verdict", check, |page| page.status == 200).await;
        let digest = page.after("name=\"checked\" value=\"");
        let form = format!("{}&checked={digest}&{fields}", hidden(&page));
        assert_eq!(browser.post(path, &form).await.status, 303);
        let stored = browser.submit(produce, &format!("key={key}&value=x")).await;
        assert_eq!(stored.status, 303, "{stored:?}");
    }
    for fields in ["key=1&value=y", "key=1&tombstone=true&partition=0"] {
        let refused = browser.submit(produce, fields).await;
        assert_eq!((refused.status, invalid_field(&refused)), (409, "key"));
    }
    let deleted = browser.submit(produce, "key=2&tombstone=true").await;
    assert_eq!(
        (deleted.status, console.end_offset("users").await),
        (303, 3)
    );
}

#[tokio::test]
async fn an_internal_topic_is_neither_created_nor_changed_nor_deleted() {
    let console = Console::with_group().await;
    let (browser, topic) = (&console.browser, "/console/topics/__consumer_offsets");
    let token = browser.csrf_token("/console/create-topic").await;
    for (path, fields) in [
        (format!("{topic}/delete"), "confirmation=__consumer_offsets"),
        (
            format!("{topic}/configuration"),
            "config=cleanup.policy&value=delete",
        ),
        (
            format!("{topic}/add-partitions"),
            "total=99&remap_keys=true",
        ),
        (
            "/console/create-topic".to_owned(),
            "name=__transaction_state",
        ),
        (
            "/console/create-topic".to_owned(),
            "name=__transaction.state",
        ),
    ] {
        let page = browser.post(&path, &format!("csrf={token}&{fields}")).await;
        assert!(
            page.status == 403 && page.body.contains("their own state"),
            "{page:?}"
        );
    }
    assert_eq!(console.committed().await, [10]);
    for (view, content) in [("", "partition-0"), ("/configuration", "cleanup.policy")] {
        let page = browser
            .until_shown(&format!("{topic}{view}"), content)
            .await;
        for offer in ["Delete topic", "Add partitions", "?edit="] {
            assert!(!page.body.contains(offer), "{page:?}");
        }
    }
}

#[tokio::test]
async fn a_key_of_a_compacted_topic_moves_only_on_request() {
    let console = Console::start(&[]).await;
    let topic = NewTopic::new("users").partitions(2);
    let topic = topic.config("cleanup.policy", "compact");
    console.admin.create_topic(&topic).await.unwrap();
    let (browser, produce) = (&console.browser, "/console/topics/users/produce");
    let stored = browser.submit(produce, "key=ann&value=1").await;
    let in_first = stored.header("location").contains("/records/0/");
    assert_eq!(stored.status, 303, "{stored:?}");

    let add = "/console/topics/users/add-partitions";
    for (fields, status, partitions) in [("total=3", 409, 2), ("total=3&remap_keys=true", 303, 3)] {
        assert_eq!(browser.submit(add, fields).await.status, status);
        let topic = console.admin.describe_topic("users").await.unwrap();
        assert_eq!(topic.partitions.len(), partitions);
    }

    // The key is now in two partitions, so no partitioner replaces both of its values.
    let misplaced = Record::value("2").key("ann").partition(in_first.into());
    console.produce("users", [misplaced].into_iter()).await;
    let refused = browser.submit(produce, "key=ann&value=3").await;
    assert_eq!(
        (refused.status, invalid_field(&refused)),
        (409, "partitioner")
    );
    assert!(refused.body.contains("would not replace it"), "{refused:?}");
    let placed = browser.submit(produce, "key=ann&value=3&partition=0").await;
    assert_eq!(placed.status, 303, "{placed:?}");
}

#[tokio::test]
async fn an_error_is_shown_at_its_field() {
    let console = Console::with_group().await;
    let token = console.browser.csrf_token("/console/create-topic").await;
    let acl = "permission=allow&operation=read&kind=topic&name=orders&host=*&principal=User:+ann";
    for (path, fields, field, reason) in [
        (
            "create-topic",
            "name=t&replicas=9",
            "replicas",
            "larger than the number of brokers",
        ),
        (
            "create-topic",
            "name=t&partitions=99999",
            "partitions",
            "from 1 to",
        ),
        ("create-topic", "name=orders", "name", "already exists"),
        (
            "create-topic",
            "name=t&configs=cleanup.policy=never",
            "configs",
            "cleanup.policy",
        ),
        (
            "create-topic",
            "name=t&configs=retention.ms=6M",
            "configs",
            "months and years as days",
        ),
        (
            "topics/orders/configuration",
            "config=retention.bytes&value=10G",
            "value",
            "10GiB or 10GB",
        ),
        (
            "topics/orders/add-partitions",
            "total=1",
            "total",
            "INVALID_PARTITIONS",
        ),
        (
            "topics/orders/delete",
            "confirmation=order",
            "confirmation",
            "Nothing was deleted",
        ),
        (
            "topics/orders/produce",
            "value=x&headers=a",
            "headers",
            "NAME=VALUE",
        ),
        (
            "topics/orders/produce",
            "value=x&partition=2",
            "partition",
            "last partition is 1",
        ),
        (
            "security/users/create",
            "name=ann&password=a&repeated=b",
            "repeated",
            "differ",
        ),
        ("security/acls/add", acl, "principal", "Write User:ann"),
    ] {
        let (path, form) = (format!("/console/{path}"), format!("csrf={token}&{fields}"));
        let page = console.browser.post(&path, &form).await;
        assert_eq!(
            (page.status, invalid_field(&page)),
            (400, field),
            "{page:?}"
        );
        assert_eq!(page.body.matches(" autofocus").count(), 1, "{page:?}");
        let (_, message) = page.body.split_once(&format!("id=\"e-{field}\"")).unwrap();
        assert!(
            message.split_once("</p>").unwrap().0.contains(reason),
            "{page:?}"
        );
    }
}

#[tokio::test]
async fn what_a_page_shows_can_be_entered() {
    let console = Console::with_group().await;
    let browser = &console.browser;
    for position in ["2020-01-01+10:00:00.250+UTC", "-7D"] {
        let records = format!("/console/topics/orders/records?partition=0&from={position}");
        browser.until_shown(&records, "id=\"r-0-0\"").await;
        let reset = format!("/console/groups/reset?id=billing&to={position}");
        assert!(console.preview(&reset).await.ends_with("orders,0,10,0"));
    }
    let fields = "name=t&configs=retention.ms=7D%0Aretention.bytes=10GB";
    let created = browser.submit("/console/create-topic", fields).await;
    assert_eq!(created.status, 303, "{created:?}");
    let settings = console.admin.describe_topic_configs("t").await.unwrap();
    for (name, value) in [
        ("retention.ms", "604800000"),
        ("retention.bytes", "10000000000"),
    ] {
        let setting = settings.iter().find(|it| it.name == name).unwrap();
        assert_eq!(setting.value.as_deref(), Some(value));
    }
}
