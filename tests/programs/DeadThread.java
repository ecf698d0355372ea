import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;

/** An echo node in which three threads die at the second request, one of them of an assertion. It goes on serving. */
public class DeadThread {
    public static void main(String[] arguments) throws IOException {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        String line;
        for (int count = 0; (line = input.readLine()) != null; count++) {
            if (count == 2) {
                new Thread(DeadThread::timeOut).start();
                new Thread(DeadThread::check).start();
                new Thread(DeadThread::timeOut).start();
            }
            String rest = count == 0 ? "\"type\":\"init_ok\"" : "\"type\":\"echo_ok\",\"echo\":" + field(line, "echo");
            System.out.println(String.format("{\"src\":%s,\"dest\":%s,\"body\":{\"in_reply_to\":%s,%s}}",
                    field(line, "dest"), field(line, "src"), field(line, "msg_id"), rest));
        }
    }

    static String field(String line, String key) {
        return line.split("\"" + key + "\":")[1].split("[,}]")[0];
    }

    static void check() {
        throw new AssertionError("a gap");
    }

    static void timeOut() {
        throw new IllegalStateException("late");
    }
}
