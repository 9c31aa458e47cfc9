internal import Feeds

/// The result of a command, before it is converted into the kind of reply that the sender expects.
enum CommandReply {
  case done
  case consumers([Consumer])
  case opened(SessionOpened)
  case page(OwnedPage)

  var consumers: [Consumer] { if case .consumers(let consumers) = self { consumers } else { [] } }

  var page: OwnedPage { if case .page(let page) = self { page } else { OwnedPage() } }

  var session: SessionReply.Answer { if case .opened(let opened) = self { .opened(opened) } else { .done } }
}
