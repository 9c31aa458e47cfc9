import Glibc

// Other threads may still be running. `exit` would let OpenSSL free what they use. No output waits in the buffers of
// the C library.
_exit(Command.main(Array(CommandLine.arguments.dropFirst())))
