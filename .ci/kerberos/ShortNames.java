import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

/** Prints a table of rules and principals again, with the user that Kafka maps each to, or "-" if it fails. */
public class ShortNames {
    public static void main(String[] arguments) throws Exception {
        List<String> rows = Files.readAllLines(Path.of(arguments[0]));
        System.out.println(rows.get(0));
        for (String row : rows.subList(1, rows.size())) {
            String[] fields = row.split("\t");
            System.out.println(fields[0] + "\t" + fields[1] + "\t" + user(fields[0], fields[1]));
        }
    }

    private static String user(String setting, String principal) {
        try {
            List<?> rules = (List<?>) ConfigDef.parseType("rules", setting, ConfigDef.Type.LIST);
            return KerberosShortNamer.fromUnparsedRules("SHOP.TEST", rules.stream().map(Object::toString).toList())
                .shortName(KerberosName.parse(principal));
        } catch (Exception refused) {
            return "-";
        }
    }
}
