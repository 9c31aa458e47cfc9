/// The process signals that a node handles.
public enum Signal: Hashable, Sendable {
  case terminate
  case interrupt
  case hangup
}
