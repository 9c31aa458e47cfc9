internal import CLinux
public import Core

/// The report that a crashing process writes to standard error: the version, the signal, the thread and a backtrace.
public enum CrashReport {
  /// Call it on the main thread, before other threads start. The report is text until `useJSON` is called.
  public static func install(version: String) { tidings_crash_install(version) }

  public static func useJSON() { tidings_crash_use_json() }

  /// Names the entry of a shard's log that the calling thread is applying, or nil when it has finished.
  public static func noteApplying(_ entry: (position: Position, time: WallTime)?) {
    guard let entry else { return tidings_crash_end_entry() }
    tidings_crash_begin_entry(entry.position.shard.value, entry.position.offset.value, entry.time.milliseconds)
  }
}
