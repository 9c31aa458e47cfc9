// Notices a connection that has died without being closed.

/** For the first answer of a connection. After that, the client tries the next transport. */
export const firstAnswerTimeout = 8_000;
const silenceCheckInterval = 28_000; // The node sends a heartbeat every 25 s.

/** Ends a scope when its connection is silent for too long. */
export class Watchdog {
  #scope;
  #silentChecks = 0;
  #cancelTimeout = () => {};

  constructor(scope) {
    this.#scope = scope;
  }

  /** The connection has received something. */
  hear() {
    this.#silentChecks = 0;
    this.#cancelTimeout();
  }

  expectAnswer(timeout = firstAnswerTimeout) {
    this.#cancelTimeout();
    this.#cancelTimeout = this.#scope.afterTimeout(timeout, () =>
      this.#scope.end(new Error("the node did not respond")),
    );
  }

  /** This counts checks instead of time: after a page was suspended, the elapsed time says nothing about the node. */
  expectHeartbeats(ping = () => {}) {
    this.#scope.after(silenceCheckInterval, () => {
      if (this.#silentChecks > 1) return this.#scope.end(new Error("the node stopped responding"));
      if (this.#silentChecks > 0) ping();
      this.#silentChecks += 1;
      this.expectHeartbeats(ping);
    });
  }
}
