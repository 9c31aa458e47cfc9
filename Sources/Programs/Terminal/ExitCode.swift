/// How a program ends.
public enum ExitCode {
  public static let ok: Int32 = 0
  public static let failed: Int32 = 1
  /// The command line, the environment or the configuration file is invalid.
  public static let usage: Int32 = 2
}
