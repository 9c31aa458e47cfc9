/// The scripts that the fuzzer starts from and combines. They show the ordinary use of each feature, with small
/// numbers.
let examples = [
  "cluster",
  "access\nhttp 0 GET /v1/consumers|Authorization: Bearer $T\nhttp 0 GET /v1/owned?kind=consumer&limit=2|Authorization: Bearer $T",
  "wait 3\nrestart\nwait 200\ncrash\nstall 1\nclose 1\nraw 2 x",
  #"""
  times 3 http 0 POST /v1/topics/a|Idempotency-Key: k$I|Tidings-TTL: 5s|Tidings-Event: e<1,0:x>||<3,0:x>
  http 0 PUT /v1/topics/b|If-Match: "0"|Content-Type: application/json||{"n":1}
  http 0 POST /v1/topics/a|Tidings-Split: lines||<3,0:x$L>
  http 0 GET /v1/topics/b
  http 0 GET /v1/history?topic=a&limit=2&before=0.3
  http 0 DELETE /v1/topics/b
  http 0 POST /v1/topics/a|Tidings-Close: true
  """#,
  #"""
  http 1 GET /v1/events?topic=%23&since=5s|Accept: text/event-stream
  http 2 GET /v1/events?topic=a<2,0:&topic=t/@>&cursor=v1~$C~0.1~1.1&wait=2&limit=5
  h2 0 GET /v1/events?topic=<2,0:l/>%2B&retained=true|Accept: application/x-ndjson
  h2 0 POST /v1/publish|Content-Type: application/json||[<2,0:{"topic":"t/@","data":1,"retain":true,"ttl":5},>{"topic":"a","key":"k","data":"x"}]
  h2 0 GET /v1/events?topic=%23&last=2
  http 0 GET /v1/events?topic=%23&cursor=v1~$C~0.5~1.5~values:0.1
  """#,
  #"""
  http 0 POST /v1/events|Content-Type: application/json||{"consumer":"c","since":"earliest","topics":[<2,0:"t/@",>"a"]}
  times 2 http 0 POST /v1/consumers/c/ack||{"cursor":"v1~$C~$J.1"}
  """#,
  #"""
  times 2 http 0 GET /v1/events?consumer=c$I&topic=a&ack=auto
  http 0 POST /v1/consumers/c1/ack||{"cursor":"v1~$C~0.1","reset":true}
  http 0 GET /v1/consumers
  http 0 DELETE /v1/consumers/c1
  """#,
  #"""
  ws 1 {"op":"subscribe","id":1,"topics":[<2,0:"t/@/#",>"a"],"retained":true}
  ws 1 {"op":"subscribe","id":2,"topics":["#"],"consumer":"c"}
  times 2 ws 1 {"op":"publish","ref":$I,"topic":"a","data":"<2,0:x>","ttl":5,"ifMatch":1}
  ws 1 {"op":"ack","id":2,"position":"0.2"}
  ws 1 {"op":"presence","enter":["a"],"watch":["a"],"member":"m<1,0:x>","data":{"n":1}}
  http 0 GET /v1/presence?topic=a
  http 0 GET /v1/subscribers?topic=a
  http 0 GET /v1/events?topic=a&topic=t/%23&added=a&last=2&skipRefused=true&notify=live&notify=stale
  ws 1 {"op":"unsubscribe","id":1}
  """#,
  #"""
  mqtt 1 16 tMQTT b5 b44 s30 ( b17 l60 b33 s2 b39 l4096 b34 s2 ) tc<1,0:x> ( b24 l2 b2 l9 ) ta tw<1,0:x>
  mqtt 1 130 s1 ( b11 b1 ) <2,0:tt/@/# b1 >ta b2 t$share/g/a b2
  times 2 mqtt 1 53 ta s$I ( b2 l5 b35 s1 <1,0:b38 tk tv >b3 ttext/plain ) r<2,0:x>
  times 2 mqtt 1 98 s$I
  times 2 mqtt 1 80 s$I
  times 2 mqtt 1 112 s$I
  mqtt 1 162 s3 ( ) ta
  mqtt 1 224 b4 ( b17 l5 )
  """#,
  #"""
  mqtt 2 16 tMQTT b4 b0 s5 tcx
  mqtt 2 130 s1 t# b1 t$SYS/# b0 t$share/g/a b1
  times 2 mqtt 2 51 tt/$I s$I r1
  mqtt 2 64 s1
  close 2
  """#,
  #"""
  http 0 POST /v1/topics/a||x
  http 0 POST /v1/topics/a|Tidings-Close: true
  http 0 GET /v1/streams/a
  http 0 DELETE /v1/streams/a
  """#,
  #"""
  http 0 PUT /v1/streams/a|Content-Type: text/plain|Stream-TTL: 60||<2,0:x>
  times 2 http 0 POST /v1/streams/a|Content-Type: text/plain|Producer-Id: p<1,0:x>|Producer-Epoch: 0|Producer-Seq: $J|Stream-Seq: $I||x
  http 1 GET /v1/streams/a?offset=$O&live=long-poll&timeout=2&cursor=1
  http 2 GET /v1/streams/a?offset=-1&live=sse&cursor=1
  h2 3 GET /v1/streams/a?offset=-1&live=stream
  http 0 POST /v1/streams/a|Stream-Closed: true
  http 0 HEAD /v1/streams/a
  http 0 DELETE /v1/streams/a
  """#,
  #"""
  http 0 PUT /v1/streams/j|Content-Type: application/json|Stream-Expires-At: 2027-01-15T08:01:00Z||[<2,0:@,>1]
  http 0 POST /v1/streams/j|Content-Type: application/json||[<2,0:[],>1]
  http 0 GET /v1/streams/j?offset=0000000000000000_0000000000000002
  """#,
  #"""
  pad 1
  http 0 PUT /v1/streams/f0$P|Content-Type: text/plain||<4,0:x>
  times 2 http 0 PUT /v1/streams/f$I$P|Stream-Forked-From: /v1/streams/f$J$P|Content-Type: text/plain||x
  """#,
  #"""
  http 0 PUT /v1/streams/f0|Content-Type: text/plain|Stream-TTL: 2||<4,0:x>
  times 2 http 0 PUT /v1/streams/f$I|Stream-Forked-From: /v1/streams/f$J|Stream-Fork-Offset: 0000000000000000_0000000000000000|Stream-Fork-Sub-Offset: 2
  http 0 GET /v1/streams/f1
  wait 1
  times 2 http 0 DELETE /v1/streams/f$J
  """#,
]
