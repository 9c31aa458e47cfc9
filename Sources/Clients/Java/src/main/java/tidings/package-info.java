/**
 * The client of the Tidings publish/subscribe server, for Android and the JVM. Start with {@link
 * tidings.TidingsClient}.
 */
package tidings;
