import Testing

@testable import HTTPServer

@Suite("The state of an HTTP/1 session")
struct HTTPSessionStateTests {
  @Test("The remaining steps of a request do not reopen a session that has closed")
  func closingIsFinal() {
    var state = HTTPSessionState()
    state.headArrived()
    state.close()
    state.signInStarted()
    state.requestEnded()
    state.routeStarted(closes: false)
    state.resume()
    #expect("\(state.phase)" == "closing")
  }

  @Test("A route stays in progress when its response is going to close the connection")
  func lastRoute() {
    var state = HTTPSessionState()
    state.routeStarted(closes: true)
    state.lastResponseReserved()
    #expect("\(state.phase)" == "inLastRoute")
  }
}
