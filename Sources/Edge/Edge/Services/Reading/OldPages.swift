internal import Core
internal import ShardAPI

/// The pages that an event loop has not delivered yet. Accounts take turns, and every other turn is for the first page
/// of a client. So a user who opens a chat room waits neither for thousands of subscribers that catch up, nor for one
/// client's many pages.
struct OldPages {
  typealias Page = (reply: ReadReply, ownBytes: Int)

  private var first = FairQueue<AccountID, Page>()
  private var further = FairQueue<AccountID, Page>()
  private var prefersFirst = false
  /// The rest of a page that was delivered in part. It comes next.
  var begun: Page?

  var count: Int { first.count + further.count + (begun == nil ? 0 : 1) }
  var isEmpty: Bool { count == 0 }

  mutating func append(_ page: Page, for account: AccountID, isFirst: Bool) {
    if isFirst { first.append(page, for: account) } else { further.append(page, for: account) }
  }

  mutating func popFirst() -> Page? {
    if let page = begun.take() { return page }
    prefersFirst.toggle()
    return prefersFirst ? first.popFirst() ?? further.popFirst() : further.popFirst() ?? first.popFirst()
  }
}
