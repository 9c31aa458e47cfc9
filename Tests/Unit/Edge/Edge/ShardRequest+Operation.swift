import Core
import ShardAPI

extension ShardRequest {
  /// Nil unless this is a request of that feature.
  func operation<Value: FeatureValue>(as type: Value.Type) -> Value? {
    guard case .feature(let request) = operation, request.feature == Value.feature else { return nil }
    do throws(CodingError) { return try request.message.decode(as: type) } catch { preconditionFailure("\(error)") }
  }
}
