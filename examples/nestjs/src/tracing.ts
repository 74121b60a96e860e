// An ordinary setup of OpenTelemetry, which prints the spans.
import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import {
  ConsoleSpanExporter,
  NodeTracerProvider,
  SimpleSpanProcessor,
} from "@opentelemetry/sdk-trace-node";

new NodeTracerProvider({
  spanProcessors: [new SimpleSpanProcessor(new ConsoleSpanExporter())],
}).register();
new HttpInstrumentation({ disableOutgoingRequestInstrumentation: true }).enable();
