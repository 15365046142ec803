// Search lists the pages for users before those for developers. Only the page of results has a Scorer.
if (typeof Scorer !== "undefined") {
  Scorer.score = ([page, , , , score]) => (/^(docs\/development|protocol|tools)\//.test(page) ? score / 10 : score);
}
