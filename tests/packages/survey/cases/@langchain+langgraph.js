import "@langchain/core/context";
import { Annotation, Command, interrupt, MemorySaver, START, StateGraph } from "@langchain/langgraph";

export const work = "Interrupt and resume a graph";
export const workaround = "import '@langchain/core/context'";
export const expected = ["approve?", "yes"];

export async function run() {
  const builder = new StateGraph(Annotation.Root({ answer: Annotation() })).addNode("ask", () => ({ answer: interrupt("approve?") }));
  const graph = builder.addEdge(START, "ask").compile({ checkpointer: new MemorySaver() });
  const options = { configurable: { thread_id: "1" } };
  const paused = await graph.invoke({ answer: "" }, options);
  return [paused.__interrupt__[0].value, (await graph.invoke(new Command({ resume: "yes" }), options)).answer];
}
