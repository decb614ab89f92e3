// A Worker that guards, relays and edits its files.

const HSTS = { "strict-transport-security": "max-age=60" };

export default {
  async fetch(request, env) {
    const { pathname } = new URL(request.url);
    if (pathname.startsWith("/private/")) {
      return request.headers.has("cookie") ? env.ASSETS.fetch(request) : new Response("Log in", { status: 401, headers: HSTS });
    }
    const [, action, path] = /^\/worker\/(\w+)(.*)/.exec(pathname);
    const file = await env.ASSETS.fetch(new URL(path, request.url), { headers: request.headers });
    const response = new Response(action === "edit" ? (await file.text()).toUpperCase() : file.body, file);
    response.headers.append("set-cookie", "visit=1");
    return response;
  },
};
