// Prints every small mistake that can be made in the given Swift files, one JSON object on each line.
// It uses the parser of the toolchain, so a mistake replaces exactly one expression or statement.

import Foundation
import SwiftOperators
import SwiftParser
import SwiftSyntax

struct Mistake: Encodable {
  let file: String
  let line: Int
  /// The replaced range, in bytes.
  let start: Int
  let end: Int
  let kind: String
  /// What stands there instead. It is empty for a dropped statement.
  let wrong: String
}

final class MistakeFinder: SyntaxVisitor {
  static let wrongOperators = [
    "<": "<=", "<=": "<", ">": ">=", ">=": ">", "==": "!=", "!=": "==", "&&": "||", "||": "&&", "+": "-", "-": "+",
  ]
  /// A mistake in the program's checks of itself changes nothing that a user sees.
  static let selfChecks: Set = ["assert", "assertionFailure", "precondition", "preconditionFailure", "fatalError"]

  private let file: String
  private let lines: SourceLocationConverter
  private(set) var mistakes: [Mistake] = []

  init(file: String, tree: SourceFileSyntax) {
    self.file = file
    lines = SourceLocationConverter(fileName: file, tree: tree)
    super.init(viewMode: .sourceAccurate)
  }

  override func visit(_ node: IfConfigDeclSyntax) -> SyntaxVisitorContinueKind { .skipChildren }

  override func visit(_ node: FunctionCallExprSyntax) -> SyntaxVisitorContinueKind {
    isSelfCheck(node) ? .skipChildren : .visitChildren
  }

  override func visitPost(_ node: InfixOperatorExprSyntax) {
    let symbol = node.operator.trimmedDescription
    guard let wrong = Self.wrongOperators[symbol] else { return }
    let left = oneLine(node.leftOperand)
    let right = oneLine(node.rightOperand)
    if symbol == "+" || symbol == "-" {
      // Strings and arrays have + but no -. Only a literal shows that these are numbers.
      if right == "1" {
        add(node, "off by one", left)
      } else if symbol == "-" || node.rightOperand.is(IntegerLiteralExprSyntax.self) {
        add(node, "wrong operator", "\(left) \(wrong) \(right)")
      }
    } else if symbol == "&&" || symbol == "||" {
      add(node, "wrong operator", "(\(left)) \(wrong) (\(right))")
    } else {
      add(node, "wrong comparison", "\(left) \(wrong) \(right)")
    }
  }

  override func visitPost(_ node: GuardStmtSyntax) {
    for case .expression(let condition) in node.conditions.map(\.condition) {
      add(condition, "dropped guard", "true")
    }
  }

  override func visitPost(_ node: IfExprSyntax) {
    for case .expression(let condition) in node.conditions.map(\.condition) {
      add(condition, "negated condition", "!(\(oneLine(condition)))")
    }
  }

  override func visitPost(_ node: CodeBlockItemListSyntax) {
    // Most statements of an initialiser are required, and the only statement of a block can be its value.
    guard !isInInitialiser(node) else { return }
    for case .expr(let statement) in node.map(\.item) {
      if isAssignment(statement) || (node.count > 1 && isCall(statement)) { add(statement, "dropped statement", "") }
    }
  }

  private func isSelfCheck(_ call: FunctionCallExprSyntax) -> Bool {
    Self.selfChecks.contains(call.calledExpression.trimmedDescription)
  }

  private func isCall(_ expression: ExprSyntax) -> Bool {
    if let attempt = expression.as(TryExprSyntax.self) { return isCall(attempt.expression) }
    return expression.as(FunctionCallExprSyntax.self).map { !isSelfCheck($0) } ?? false
  }

  private func isAssignment(_ expression: ExprSyntax) -> Bool {
    guard let infix = expression.as(InfixOperatorExprSyntax.self) else { return false }
    return ["=", "+=", "-=", "|=", "&="].contains(infix.operator.trimmedDescription)
  }

  private func isInInitialiser(_ node: some SyntaxProtocol) -> Bool {
    node.parent.map { $0.is(InitializerDeclSyntax.self) || isInInitialiser($0) } ?? false
  }

  /// A mutant must not move the lines below it.
  private func oneLine(_ node: some SyntaxProtocol) -> String {
    node.tokens(viewMode: .sourceAccurate).map { token in
      (token.leadingTrivia.isEmpty ? "" : " ") + token.text + (token.trailingTrivia.isEmpty ? "" : " ")
    }.joined().trimmingCharacters(in: .whitespaces)
  }

  private func add(_ node: some SyntaxProtocol, _ kind: String, _ wrong: String) {
    guard !wrong.contains("\n") else { return }
    let start = node.positionAfterSkippingLeadingTrivia
    mistakes.append(
      Mistake(
        file: file, line: lines.location(for: start).line, start: start.utf8Offset,
        end: node.endPositionBeforeTrailingTrivia.utf8Offset, kind: kind, wrong: wrong))
  }
}

for file in CommandLine.arguments.dropFirst() {
  let tree = Parser.parse(source: try String(contentsOfFile: file, encoding: .utf8))
  let finder = MistakeFinder(file: file, tree: tree)
  // The parser leaves `a + b * c` flat. An operator that the table lacks gets the default precedence.
  finder.walk(OperatorTable.standardOperators.foldAll(tree) { _ in })
  for mistake in finder.mistakes {
    print(String(decoding: try JSONEncoder().encode(mistake), as: UTF8.self))
  }
}
