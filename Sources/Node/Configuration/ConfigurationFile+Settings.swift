internal import EdgeKit
internal import Logging

extension ConfigurationFile {
  /// The settings of the cluster in this file, as they are written. With `skipsOptions`, it can be the whole
  /// configuration of a node.
  package func clusterSettings(skipsOptions: Bool) throws(UsageError) -> [(setting: Setting, text: String)] {
    var found: [(setting: Setting, text: String)] = []
    for entry in settings {
      let key = entry.key.replacing("_", with: "-")
      let location = "'\(LogText.escaped(String(entry.key.prefix(64))))'"
      guard let option = ServeOption.named(key) else {
        let names = Setting.allCases.map(\.rawValue)
        let hint =
          NearestName.of(key, among: names).map { "did you mean '\($0)'?" }
          ?? "the settings are \(names.joined(separator: ", "))"
        throw UsageError("\(location) is not a setting", hint: hint)
      }
      guard let setting = Setting(rawValue: key) else {
        if skipsOptions { continue }
        throw UsageError(
          "\(location) is an option of each node, not a setting of the cluster", hint: "give it to 'tidings serve'")
      }
      guard !found.contains(where: { $0.setting == setting }) else { throw UsageError("\(location) is set twice") }
      found.append((setting, try ConfigurationReader.text(entry.value, for: option, at: location)))
    }
    return found
  }
}
