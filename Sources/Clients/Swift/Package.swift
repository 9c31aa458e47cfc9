// swift-tools-version: 6.0
import PackageDescription

let package = Package(
  name: "Tidings",
  platforms: [.macOS(.v13), .iOS(.v16)],
  products: [.library(name: "Tidings", targets: ["Tidings"])],
  targets: [.target(name: "Tidings")]
)
