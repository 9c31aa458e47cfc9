import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.CountDownLatch;
import okhttp3.MediaType;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.RequestBody;
import okhttp3.Response;
import tidings.Start;
import tidings.SubscribeOptions;
import tidings.Subscription;
import tidings.TidingsClient;
import tidings.Worker;
import tidings.WorkerOptions;

/** The workloads of ../measure_libraries.py, with the Java library. */
public class Client {
  private static final String DATA = "x".repeat(100);

  public static void main(String[] arguments) throws Exception {
    TidingsClient client = TidingsClient.builder(arguments[0]).build();
    OkHttpClient http = new OkHttpClient();
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = input.readLine()) != null; System.out.println("done")) {
      String[] words = line.split(" ");
      String topic = words[1];
      int count = Integer.parseInt(words[2]);
      CountDownLatch left = new CountDownLatch(count);
      switch (words[0]) {
        case "publish" -> {
          while (count-- > 0) client.publish(topic, DATA).join();
        }
        case "bare" -> {
          RequestBody body = RequestBody.create(MediaType.get("text/plain"), DATA);
          Request request = new Request.Builder().url(arguments[0] + "/v1/topics/" + topic).post(body).build();
          while (count-- > 0) {
            try (Response response = http.newCall(request).execute()) {
              response.body().string();
            }
          }
        }
        case "burst" -> {
          while (count-- > 1) client.publish(topic, DATA);
          client.publish(topic, DATA).join(); // It is stored after the others.
        }
        case "receive" -> {
          SubscribeOptions options = new SubscribeOptions().from(Start.earliest());
          try (Subscription messages = client.subscribe(topic, options, message -> left.countDown())) {
            messages.started().join();
            System.out.println("ready");
            left.await();
          }
        }
        case "work" -> {
          WorkerOptions options = new WorkerOptions().concurrency(Integer.parseInt(words[3]));
          Worker worker = client.work(topic, topic, options, job -> left.countDown());
          left.await();
          worker.stop().join();
        }
        default -> throw new IllegalArgumentException(line);
      }
    }
  }
}
