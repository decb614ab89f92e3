// Posts an event to the URL in the request's body.

export default {
  async fetch(request: Request) {
    try {
      const response = await fetch(await request.text(), { method: "POST", body: "event" });
      return new Response(await response.text());
    } catch (error) {
      return new Response(String(error));
    }
  },
};
