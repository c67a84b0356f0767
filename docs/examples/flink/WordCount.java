import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.FlatMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

/** Reads lines from the topic "lines". For each word, writes the word and its count so far to the topic "counts", exactly once. */
public final class WordCount {
    public static void main(String[] arguments) throws Exception {
        String brokers = arguments[0];

        KafkaSource<String> lines = KafkaSource.<String>builder()
                .setBootstrapServers(brokers)
                .setTopics("lines")
                .setGroupId("word-count")
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();

        KafkaSink<String> counts = KafkaSink.<String>builder()
                .setBootstrapServers(brokers)
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic("counts")
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("word-count")
                // Flink's default of one hour exceeds the brokers' transaction.max.timeout.ms, as it does Kafka's.
                .setProperty("transaction.timeout.ms", "900000")
                .build();

        StreamExecutionEnvironment flink = StreamExecutionEnvironment.getExecutionEnvironment();
        flink.fromSource(lines, WatermarkStrategy.noWatermarks(), "lines").uid("lines")
                .flatMap(new Words())
                .keyBy(count -> count.f0, Types.STRING)
                .sum(1).uid("sum")
                .map(count -> count.f0 + " " + count.f1)
                .sinkTo(counts).uid("counts");
        flink.execute("word count");
    }

    private static final class Words implements FlatMapFunction<String, Tuple2<String, Long>> {
        @Override
        public void flatMap(String line, Collector<Tuple2<String, Long>> out) {
            for (String word : line.split("\\s+")) {
                if (!word.isEmpty()) {
                    out.collect(Tuple2.of(word, 1L));
                }
            }
        }
    }
}
