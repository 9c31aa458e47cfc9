package tidings;

import com.google.gson.Gson;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jetbrains.annotations.NotNull;

/** Who is present in a topic at one moment. It is immutable. */
public final class Presence {
  private final String topic;
  private final int count;
  private final Map<String, Member> members = new LinkedHashMap<>();

  /** Applies a notification to what was known before, which can be null. */
  Presence(Presence before, Fields notice, Gson gson) {
    topic = notice.string("topic");
    if (before != null && (!notice.has("members") || notice.isTrue("partial"))) members.putAll(before.members);
    for (Fields member : notice.objects("left")) members.remove(member.string("id"));
    for (Fields member : notice.objects(notice.has("members") ? "members" : "joined")) {
      members.put(member.string("id"), new Member(member, gson));
    }
    count = Math.max(members.size(), (int) notice.number("count", 0));
  }

  /** Returns the topic. */
  @NotNull
  public String getTopic() {
    return topic;
  }

  /** Returns the number of members. */
  public int getCount() {
    return count;
  }

  /** Returns the members. In a topic with more than 1,000, the list is not complete. */
  @NotNull
  public List<Member> getMembers() {
    return Collections.unmodifiableList(new ArrayList<>(members.values()));
  }

  boolean isSameAs(Presence other) {
    return other != null && count == other.count && members.size() == other.members.size()
        && members.values().stream().allMatch(member -> member.isSameAs(other.members.get(member.getId())));
  }

  @Override
  public String toString() {
    return "Presence{topic=" + topic + ", count=" + count + "}";
  }
}
