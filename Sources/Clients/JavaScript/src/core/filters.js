// Topic filters.

/**
 * Returns whether `filter` matches `topic`. `+` matches one level, `#` at the end all remaining levels. A wildcard at
 * the first level does not match topics that begin with `$`.
 */
export function matches(filter, topic) {
  const wanted = filter.split("/");
  const levels = topic.split("/");
  if (topic.startsWith("$") && (wanted[0] === "+" || wanted[0] === "#")) return false;
  for (const [index, level] of wanted.entries()) {
    if (level === "#") return true;
    if (index >= levels.length || (level !== "+" && level !== levels[index])) return false;
  }
  return wanted.length === levels.length;
}

export function hasWildcard(filter) {
  return /[+#]/.test(filter);
}

/** Returns the filters of these readers, subscriptions or rooms, each once. */
export function filtersOf(owners) {
  return [...new Set([...owners].flatMap(({ filters }) => filters))];
}

/** Returns the readers, subscriptions or rooms that have one of these filters. */
export function withAnyFilter(owners, filters) {
  const wanted = new Set(filters);
  return [...owners].filter((owner) => owner.filters.some((filter) => wanted.has(filter)));
}

export const maximumFiltersPerRequest = 1_024;

/** Divides readers and rooms into groups whose filters fit into one request. */
export function groupForRequests(owners) {
  const groups = [];
  let filters = new Set();
  for (const owner of owners) {
    for (const filter of owner.filters) filters.add(filter);
    if (groups.length === 0 || filters.size > maximumFiltersPerRequest) {
      groups.push([]);
      filters = new Set(owner.filters);
    }
    groups.at(-1).push(owner);
  }
  return groups;
}
