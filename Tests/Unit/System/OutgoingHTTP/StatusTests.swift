import Core
import JSON
import Testing

@testable import OutgoingHTTP

@Suite("Status and lists")
struct StatusTests {
  private func response(_ body: String) -> ClientResponse {
    ClientResponse(status: 200, contentType: "application/json", retryAfter: nil, body: Bytes(body))
  }

  @Test("Columns are as wide as their widest cell, unless it is huge, and numbers are aligned to the right")
  func table() {
    var table = TextTable(["name", "count", "note"])
    table.add(["a", "1", "x"])
    table.add(["longer é", "1000"])
    let huge = String(repeating: "x", count: 81)
    table.add([huge, "2"])
    #expect(table.text.plain == "NAME      COUNT  NOTE\na             1  x\nlonger é   1000\n\(huge)      2\n")
    #expect(TextTable(["a"]).text.plain == "A\n")
  }

  @Test("The status shows the cluster, its nodes and its shards, with the names of the nodes")
  func status() throws {
    let text = try ClusterStatus.text(
      of: response(
        """
        {"cluster":{"id":"0123456789ab","state":"degraded","shards":2,"replicas":3,"publishing":"ok","why":["broker-2 is suspect"]},
         "nodes":[{"id":"00000000000000aa","name":"broker-1","role":"all","state":"alive","http":"http://127.0.0.1:8080","uptime":93784,
                   "disk":{"free":123456,"fullIn":7200},"busiestLoop":{"index":0,"percent":12,"work":"accepting clients"},
                   "connections":{"sse":1,"total":3},"shards":{"leader":1,"follower":1},"rates":{"published":12.4,"delivered":0.25}}],
         "shards":[{"id":0,"leader":"00000000000000aa","term":4,"state":"ok","replicas":[{"node":"00000000000000aa","lag":0},{"node":"bb","lag":7}],
                    "first":1,"committed":1042,"bytes":123456}],
         "totals":{"connections":3,"topics":2,"published":1042,"delivered":99,"publishRate":12.4,"deliverRate":0}}
        """))
    #expect(
      text.plain == """
        cluster 0123456789ab is degraded: 2 shards, 3 replicas
          Publishing works.
          broker-2 is suspect
        3 connections, 2 topics, 12/s published, 0/s delivered

        NODE      ROLE  STATE  HTTP                      UP  CONNECTIONS  LEADS  FOLLOWS            DISK FREE    IN    OUT  BUSIEST LOOP
        broker-1  all   alive  http://127.0.0.1:8080  1d 2h            3      1        1  121 KiB, full in 2h  12/s  0.3/s  at 12 %: accepting clients

        SHARD  STATE  LEADER    TERM  FIRST  COMMITTED     SIZE  REPLICAS
            0  ok     broker-1     4      1       1042  121 KiB  bb (7 entries behind), broker-1

        """)
  }

  @Test("The offsets that a restore has skipped are not shown as the entries that a replica lacks")
  func lagAcrossRestore() throws {
    let text = try ClusterStatus.text(
      of: response(
        """
        {"cluster":{"id":"0123456789ab","state":"healthy","shards":1,"replicas":3},"nodes":[],"totals":{},
         "shards":[{"id":0,"state":"ok","replicas":[{"node":"bb","match":0,"lag":7,"beforeRestore":true}]}]}
        """))
    #expect(text.plain.hasSuffix("bb (catching up)\n"))
  }

  @Test("A response that is not a cluster status is an error")
  func notACluster() {
    #expect(throws: ClientError.self) { try ClusterStatus.text(of: response("[]")) }
    #expect(throws: ClientError.self) { try ClusterStatus.text(of: response("<html>")) }
  }

  @Test("Uptime is shown with its two largest units")
  func uptime() {
    let known: [(Int?, String)] = [
      (nil, ""), (0, "0s"), (59, "59s"), (60, "1m"), (3661, "1h 1m"), (3601, "1h"), (90_061, "1d 1h"), (-1, ""),
    ]
    for (seconds, text) in known { #expect(ValueText.duration(seconds) == text) }
  }

  @Test("Characters that control a terminal are shown as text, and colours do not move the columns")
  func controlCharacters() throws {
    var table = TextTable(["state", "name"])
    table.add(["ok", "é\u{1b}[2J\n\u{9b}\u{202e}"])
    #expect(
      table.text.rendered(withColour: true)
        == "\u{1b}[1mSTATE\u{1b}[0m  \u{1b}[1mNAME\u{1b}[0m\n\u{1b}[32mok\u{1b}[0m     é\\u001b[2J\\n\\u009b\\u202e\n")
    let object = try response(#"{"name":"a\r","idle":true,"gone":null}"#).document()
    #expect(Details(of: object, at: WallTime(milliseconds: 0)).text.plain == "name  a\\u000d\nidle  yes\ngone  none\n")
  }

  @Test("A list continues after short pages, stops at its limit, and names all that did not answer")
  func paging() throws {
    let pages = [
      #"{"items":[1],"next":"a","missing":["x"]}"#, #"{"items":[],"next":"b","missing":["y","x"]}"#,
      #"{"items":[2, 3],"next":"c"}"#,
    ]
    let server = ScriptedServer([pages.map { ScriptedServer.response($0) }])
    var items: [String] = []
    let client = HTTPClient(server: ServerURL(host: "127.0.0.1", port: server.port))
    let end = try client.list("/l", [("search", "a/b"), ("owner", nil)], limit: 3) { items.append($1.text) }
    #expect(items == ["1", "2", "3"] && end == ListEnd(isCut: true, missing: ["x", "y"]))
    #expect(server.requests[2].hasPrefix("GET /l?search=a%2Fb&limit=2&after=b "))
  }
}
