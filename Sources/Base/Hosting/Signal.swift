/// What an operator can tell a process.
public enum Signal: Hashable, Sendable {
  case terminate
  case interrupt
  case hangup
}
