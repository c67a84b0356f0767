// Writes principals.tsv: what Java and Kafka make of certificate subjects and mapping rules.
// With Java 25: java -cp kafka-clients-4.3.1.jar Principals.java > principals.tsv

import static java.nio.charset.StandardCharsets.*;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.HexFormat;
import javax.security.auth.x500.X500Principal;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;
import org.ietf.jgss.Oid;

public class Principals {
    static final String CN = "2.5.4.3";

    static final String[] OIDS = {
        "2.5.4.4", "2.5.4.5", "2.5.4.6", "2.5.4.7", "2.5.4.8", "2.5.4.9", "2.5.4.10", "2.5.4.11", "2.5.4.12",
        "2.5.4.42", "2.5.4.46", "2.5.4.97", "0.9.2342.19200300.100.1.1", "0.9.2342.19200300.100.1.25",
        "1.2.840.113549.1.9.1", "2.49.1", "2.999.1", "2.25.329800735698586629295641978511506172918",
    };

    static final String[] VALUES = {
        "", " ", "   ", "  a  b  ", "\r a\rb \r", "\ta\n", "a\0b", "#a=b,c+d;e<f>g\\h\"i/j", "a\\ ", "\u65e5\u672c",
    };

    static final String[] SUBJECTS = {
        "CN=Ann,OU=Ops", "CN=J\u00f6rg", "CN=a/b-1.c", "CN=a\\<b\\> c", "CN=a\rb", "CN=\u0663\u00a0\u00df",
    };

    static final String[] RULES = {
        "", "DEFAULT", " ,RULE:x/y/ ,, DEFAULT,", "RULE:^CN=(.*?),OU=(.*)$/$1@$2x/L,DEFAULT", "RULE:CN=(.*)/$1/U",
        "RULE:.*/guest/", "RULE:(.*)/<$1>/", "RULE:CN=(.*?)/$1-/", "RULE:CN=(.*?),.*?/$1/", "RULE:.*?/-/",
        "RULE:CN=(.*)/a\\/$1\\@\\\\\\$1/", "RULE:CN=(.*)/$1@$4/", "RULE:CN=(.*)/$12$0$01/",
        "RULE:(.)(.)(.)(.)(.)(.)(.)(.)(.)(.).*/$10$11/", "RULE:CN=(?<user>[^,]*)(,.*)?/${user}$2/",
        "RULE:CN=(\\w+).*/$1/", "RULE:CN=([\\w.\\/-]+)/$1/", "RULE:CN=(\\D*)(\\d*).*/$2:$1/", "RULE:CN=(\\S+)\\s?.*/$1/",
        "RULE:CN=([^\\W]*).*/$1/", "RULE:CN=(\\H*)\\h.*/$1/", "RULE:CN=(\\V*)\\v.*/$1/", "RULE:CN=(\\p{Alpha}+).*/$1/",
        "RULE:CN=(\\P{Punct}+).*/$1/", "RULE:CN=(\\p{L}+).*/$1/", "RULE:.*\\Q-1.\\E(.)/$1/", "RULE:.*\\<(.).\\>.*/$1/",
        "RULE:(?i)cn=([a-z]+).*/$1/", "RULE:(?s)CN=(.*)/$1/", "RULE:(?s:CN=)(.*)/$1/", "RULE:(?U)CN=(\\w+).*/$1/",
        "RULE:CN=([[:alpha:]]*).*/$1/", "RULE:CN=([]a.]*).*/$1/", "RULE:CN=([A-z&&[^n]]*).*/$1/",
        "RULE:\\ACN=(J\\u00f6.*)\\Z/$1/", "RULE:CN=(.+?)\\b.*/$1/", "RULE:CN=A|CN=Ann.*/x/",
    };

    static byte[] der(int tag, byte[]... parts) {
        var body = new ByteArrayOutputStream();
        for (var part : parts) body.writeBytes(part);
        var out = new ByteArrayOutputStream();
        out.write(tag);
        if (body.size() > 127) out.write(0x81);
        out.write(body.size());
        out.writeBytes(body.toByteArray());
        return out.toByteArray();
    }

    static byte[] attribute(String oid, int tag, byte[] value) throws Exception {
        return der(0x30, new Oid(oid).getDER(), der(tag, value));
    }

    static String json(String text) {
        var out = new StringBuilder("\"");
        for (char c : text.toCharArray()) {
            if (c == '"' || c == '\\') out.append('\\');
            out.append(c < 32 || c > 126 ? String.format("\\u%04x", (int) c) : c);
        }
        return out + "\"";
    }

    static void subject(byte[]... rdns) {
        var name = der(0x30, rdns);
        System.out.println("subject\t" + HexFormat.of().formatHex(name) + "\t" + json(new X500Principal(name).getName()));
    }

    static void subject(String oid, int tag, byte[] value) throws Exception {
        subject(der(0x31, attribute(oid, tag, value)));
    }

    public static void main(String[] args) throws Exception {
        for (int tag : new int[] {3, 4, 12, 18, 19, 20, 21, 22, 25, 26, 27, 28, 30, 0x8c}) {
            subject(CN, tag, "a_1*".getBytes(UTF_8));
            for (var charset : java.util.List.of(UTF_8, ISO_8859_1, UTF_16BE)) subject(CN, tag, "J\u00f6rg".getBytes(charset));
        }
        for (var value : VALUES) {
            subject(CN, 12, value.getBytes(UTF_8));
            subject(CN, 30, value.getBytes(UTF_16BE));
        }
        var a = "a".getBytes(UTF_8);
        for (var oid : OIDS) subject(oid, 19, a);
        subject("2.5.4.16", 0x30, der(12, a));
        subject("2.5.4.12", 12, "a".repeat(130).getBytes(UTF_8));
        subject(der(0x31, attribute("2.5.4.6", 19, a)), der(0x31, attribute("2.5.4.11", 12, a), attribute(CN, 20, a)));
        subject();
        for (var rules : RULES) {
            for (var subject : SUBJECTS) {
                String name;
                try {
                    name = json(SslPrincipalMapper.fromRules(rules).getName(subject));
                } catch (IOException noMatchingRule) {
                    name = "null";
                }
                System.out.println("rule\t" + json(rules) + "\t" + json(subject) + "\t" + name);
            }
        }
    }
}
