// The browser runs this for each push, also while the page is closed.

self.addEventListener("push", (event) => {
  const { text, unseen } = event.data.json();
  const title = unseen === 1 ? "A new message" : `${unseen} new messages`;
  // With one tag, each notification replaces the previous one. So a push that is sent twice is shown once.
  event.waitUntil(self.registration.showNotification(title, { body: text, tag: "inbox" }));
});
