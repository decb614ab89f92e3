// The gateway. It only serves the page, whose client calls the objects directly. The node sends files before this runs.

export default {
  fetch: (): Response => new Response("Not found", { status: 404 }),
};
