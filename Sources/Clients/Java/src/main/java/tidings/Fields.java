package tidings;

import com.google.gson.JsonArray;
import com.google.gson.JsonParseException;
import com.google.gson.JsonParser;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.jetbrains.annotations.Nullable;

/**
 * A JSON object whose values stay text until they are needed. So a payload keeps its exact bytes, and one that is
 * nested too deeply for Gson cannot stop a subscription. Nothing here uses reflection, so R8 needs no rules.
 *
 * <p>Every method throws {@link JsonParseException} if the JSON is not what it expects.
 */
final class Fields {
  private final Map<String, String> values = new LinkedHashMap<>();

  Fields(String json) {
    List<String> parts = split(json, '{', '}');
    if (parts.size() % 2 != 0) throw new JsonParseException("A field has no value.");
    for (int i = 0; i < parts.size(); i += 2) values.put(unquote(parts.get(i)), parts.get(i + 1));
  }

  Set<String> names() {
    return values.keySet();
  }

  /** Returns the JSON of a field. */
  @Nullable
  String raw(String name) {
    return values.get(name);
  }

  boolean has(String name) {
    return values.containsKey(name) && !"null".equals(raw(name));
  }

  boolean isTrue(String name) {
    return "true".equals(raw(name));
  }

  String string(String name) {
    return unquote(required(name));
  }

  @Nullable
  String optionalString(String name) {
    return has(name) ? string(name) : null;
  }

  double number(String name, double fallback) {
    try {
      return has(name) ? Double.parseDouble(raw(name)) : fallback;
    } catch (NumberFormatException e) {
      throw new JsonParseException("The field '" + name + "' is not a number.", e);
    }
  }

  Fields object(String name) {
    return new Fields(has(name) ? raw(name) : "{}");
  }

  List<Fields> objects(String name) {
    List<Fields> objects = new ArrayList<>();
    for (String element : elements(name)) objects.add(new Fields(element));
    return objects;
  }

  /** A single string counts as a list of one. */
  List<String> strings(String name) {
    List<String> strings = new ArrayList<>();
    for (String element : elements(name)) strings.add(unquote(element));
    return Collections.unmodifiableList(strings);
  }

  String required(String name) {
    if (!has(name)) throw new JsonParseException("The field '" + name + "' is missing.");
    return raw(name);
  }

  private List<String> elements(String name) {
    if (!has(name)) return Collections.emptyList();
    return raw(name).startsWith("[") ? split(raw(name), '[', ']') : Collections.singletonList(raw(name));
  }

  static JsonArray array(Collection<String> strings) {
    JsonArray array = new JsonArray();
    for (String string : strings) array.add(string);
    return array;
  }

  private static String unquote(String json) {
    if (json.length() < 2 || !json.startsWith("\"") || !json.endsWith("\"")) {
      throw new JsonParseException("A value is not a string.");
    }
    return json.indexOf('\\') < 0 ? json.substring(1, json.length() - 1) : JsonParser.parseString(json).getAsString();
  }

  /** Returns the elements of an array, or the names and values of an object. */
  private static List<String> split(String text, char open, char close) {
    String json = text.trim();
    int end = json.length() - 1;
    if (end < 1 || json.charAt(0) != open || json.charAt(end) != close) {
      throw new JsonParseException("A value is not enclosed in " + open + close + ".");
    }
    List<String> parts = new ArrayList<>();
    int start = 1;
    int depth = 0;
    boolean inString = false;
    for (int i = 1; i < end; i++) {
      char c = json.charAt(i);
      if (c == '"') {
        inString = !inString;
      } else if (inString) {
        if (c == '\\') i++;
      } else if (c == '{' || c == '[') {
        depth++;
      } else if (c == '}' || c == ']') {
        depth--;
      } else if (depth == 0 && (c == ',' || c == ':')) {
        parts.add(json.substring(start, i).trim());
        start = i + 1;
      }
    }
    if (inString || depth != 0) throw new JsonParseException("A value is not complete.");
    String last = json.substring(start, end).trim();
    if (!last.isEmpty()) parts.add(last);
    return parts;
  }
}
