module client

go 1.24

require tidings.example/tidings v0.0.0

replace tidings.example/tidings => ../../../Sources/Clients/Go
