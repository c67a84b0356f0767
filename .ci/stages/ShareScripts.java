import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;
import org.apache.kafka.common.serialization.StringSerializer;

/** BOOTSTRAP SEEDS RELEASE_WAIT_MS: two members send seeded requests, valid and invalid, to one broker. Prints each with its outcome. */
public class ShareScripts {
    static final int RECORDS = 20;
    static final int STEPS = 25;
    static long releaseWaitMs;

    static class Member {
        final Socket socket;
        final String group;
        final String id = Uuid.randomUuid().toString();
        final Uuid topic;
        final List<Long> acquired = new ArrayList<>();
        int epoch;

        Member(String bootstrap, String group, Uuid topic) throws Exception {
            this.socket = new Socket(bootstrap.split(":")[0], Integer.parseInt(bootstrap.split(":")[1]));
            this.group = group;
            this.topic = topic;
            for (int memberEpoch = 0; ; Thread.sleep(50)) {
                call(new FindCoordinatorRequestData().setKey(group), 3);
                var request = new ShareGroupHeartbeatRequestData().setGroupId(group).setMemberId(id).setMemberEpoch(memberEpoch);
                var response = (ShareGroupHeartbeatResponseData) call(request.setSubscribedTopicNames(List.of(group)), 1);
                memberEpoch = response.memberEpoch();
                if (response.assignment() != null && !response.assignment().topicPartitions().isEmpty()) return;
            }
        }

        ApiMessage call(ApiMessage request, int version) throws IOException {
            var header = new RequestHeader(ApiKeys.forId(request.apiKey()), (short) version, "script", 1);
            var frame = RequestUtils.serialize(header.data(), header.headerVersion(), request, (short) version);
            socket.getOutputStream().write(ByteBuffer.allocate(4 + frame.remaining()).putInt(frame.remaining()).put(frame).array());
            var input = new DataInputStream(socket.getInputStream());
            return AbstractResponse.parseResponse(ByteBuffer.wrap(input.readNBytes(input.readInt())), header).data();
        }

        String fetch(int records, int sessionEpoch, int waitMs) throws IOException {
            var request = new ShareFetchRequestData().setGroupId(group).setMemberId(id).setShareSessionEpoch(sessionEpoch).setMaxWaitMs(waitMs);
            request.setMinBytes(1).setMaxBytes(1 << 20).setMaxRecords(records).setBatchSize(records).setShareAcquireMode((byte) 1);
            var wanted = new ShareFetchRequestData.FetchTopic().setTopicId(topic);
            wanted.partitions().add(new ShareFetchRequestData.FetchPartition().setPartitionIndex(0));
            request.topics().add(wanted);
            var response = (ShareFetchResponseData) call(request, 2);
            if (response.errorCode() == 0) epoch = sessionEpoch + 1;
            var outcome = new StringBuilder("error " + response.errorCode());
            response.responses().forEach(found -> found.partitions().forEach(partition -> {
                if (partition.errorCode() != 0) outcome.append(" partition error " + partition.errorCode());
                for (var range : partition.acquiredRecords()) {
                    for (long offset = range.firstOffset(); offset <= range.lastOffset(); offset++) {
                        acquired.add(offset);
                        outcome.append(" " + offset + "#" + range.deliveryCount());
                    }
                }
            }));
            return outcome.toString();
        }

        String acknowledge(long first, long last, List<Byte> types, int sessionEpoch) throws IOException {
            var request = new ShareAcknowledgeRequestData().setGroupId(group).setMemberId(id).setShareSessionEpoch(sessionEpoch);
            var batch = new ShareAcknowledgeRequestData.AcknowledgementBatch().setFirstOffset(first).setLastOffset(last).setAcknowledgeTypes(types);
            var named = new ShareAcknowledgeRequestData.AcknowledgeTopic().setTopicId(topic);
            named.partitions().add(new ShareAcknowledgeRequestData.AcknowledgePartition().setAcknowledgementBatches(List.of(batch)));
            request.setIsRenewAck(types.contains((byte) 4)).topics().add(named);
            var response = (ShareAcknowledgeResponseData) call(request, 2);
            if (response.errorCode() == 0) epoch = sessionEpoch + 1;
            var outcome = new StringBuilder("error " + response.errorCode());
            response.responses().forEach(found -> found.partitions().forEach(partition -> outcome.append(" partition error " + partition.errorCode())));
            return outcome.toString();
        }

        String step(Random random) throws Exception {
            int kind = random.nextInt(12), sessionEpoch = random.nextInt(12) == 0 ? epoch + 1 : epoch;
            if (kind < 4 || acquired.isEmpty()) {
                int records = 1 + random.nextInt(6);
                return "fetch " + records + " in epoch " + sessionEpoch + ": " + fetch(records, sessionEpoch, 300);
            }
            long first = acquired.get(random.nextInt(acquired.size())), last = first + (kind == 4 ? random.nextInt(30) - 3 : random.nextInt(3) / 2);
            var types = new ArrayList<Byte>();
            for (int count = random.nextInt(4) / 3; count >= 0; count--) types.add((byte) (kind == 5 ? random.nextInt(7) : 1 + random.nextInt(4)));
            if (kind == 6 && epoch > 0) sessionEpoch = -1;
            var outcome = acknowledge(first, last, types, sessionEpoch);
            // Kafka releases a closed session's records in the background, and no request shows when it has.
            if (sessionEpoch == -1) Thread.sleep(releaseWaitMs);
            if (outcome.equals("error 0 partition error 0") && !types.contains((byte) 4)) acquired.removeIf(offset -> first <= offset && offset <= last);
            return "acknowledge " + first + " to " + last + " as " + types + " in epoch " + sessionEpoch + ": " + outcome;
        }
    }

    public static void main(String[] arguments) throws Exception {
        releaseWaitMs = Long.parseLong(arguments[2]);
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "linger.ms", "1000");
        try (var admin = Admin.create(settings); var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int seed = 0; seed < Integer.parseInt(arguments[1]); seed++) {
                var name = "script-" + seed;
                var topic = admin.createTopics(List.of(new NewTopic(name, 1, (short) 1))).topicId(name).get();
                // With a high limit no script reaches the deliveries in smaller groups, whose sizes differ.
                var changes = Map.of("share.auto.offset.reset", "earliest", "share.delivery.count.limit", "10").entrySet().stream()
                    .map(change -> new AlterConfigOp(new ConfigEntry(change.getKey(), change.getValue()), AlterConfigOp.OpType.SET)).toList();
                admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, name), changes)).all().get();
                for (int offset = 0; offset < RECORDS; offset++) {
                    producer.send(new ProducerRecord<>(name, "value"));
                    if (offset % 5 == 4) producer.flush();
                }
                var members = List.of(new Member(arguments[0], name, topic), new Member(arguments[0], name, topic));
                for (var member : members) {
                    while (member.acquired.isEmpty()) member.fetch(2, member.epoch, 1000);
                    member.fetch(1, 0, 1000);
                }
                var random = new Random(seed);
                for (int step = 0; step < STEPS; step++) {
                    int nth = random.nextInt(2);
                    System.out.println("seed " + seed + ", member " + nth + ": " + members.get(nth).step(random));
                }
            }
        }
    }
}
