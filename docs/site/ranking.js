// Reorders the results of the theme's search. hooks.py puts this file in front of the theme's web worker.
(() => {
  // The types of the worker's messages.
  const QUESTION = 2;
  const RESULTS = 3;
  const send = self.postMessage.bind(self);
  let question = "";

  const wordsOf = (text) =>
    ` ${text
      .replace(/<\/?mark>/g, "")
      .toLowerCase()
      .split(/[^\w.]+/)
      .join(" ")} `;

  /** The theme adds up the scores of single words, so one rare word could beat a section that has all of them. */
  function weight({ terms, title, tags }) {
    const words = Object.keys(terms);
    const share = (isFound) => words.filter(isFound).length / (words.length || 1);
    const inSection = share((word) => terms[word]);
    const inHeading = share((word) => wordsOf(title).includes(` ${word}`));
    return inSection ** 2 * (1 + 4 * inHeading ** 2) * languageWeight(tags);
  }

  /** Only a language's page has tags. It repeats the general guides, so it comes first only if the question names it. */
  function languageWeight(tags) {
    if (!tags) return 1;
    return tags.some((tag) => wordsOf(question).includes(wordsOf(tag))) ? 5 : 0.1;
  }

  self.addEventListener("message", ({ data }) => {
    if (data.type === QUESTION) question = data.data;
  });
  self.postMessage = (message) => {
    if (message.type === RESULTS) {
      const pages = message.data.items;
      for (const sections of pages) {
        for (const section of sections) section.score *= weight(section);
        sections.sort((one, other) => other.score - one.score);
      }
      pages.sort(([one], [other]) => other.score - one.score);
    }
    send(message);
  };
})();
