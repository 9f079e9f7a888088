// Answers gRPC health checks like a ready process whose feature level is in the file `level`.
// Usage: old_process.js PORT CERTIFICATE KEY

const { readFileSync } = require("node:fs");
const { createSecureServer } = require("node:http2");

const SERVING = Buffer.from([0, 0, 0, 0, 2, 8, 1]);
const [port, certificate, key] = process.argv.slice(2);

const server = createSecureServer({ cert: readFileSync(certificate), key: readFileSync(key) }, (request, response) => {
  const feature_level = Number(readFileSync("level"));
  const report = { service: "flashdns", node: "old", version: "0.1.0", feature_level, draining: false, conditions: {} };
  response.setHeader("content-type", "application/grpc");
  response.setHeader("photon-process-bin", btoa(JSON.stringify(report)));
  response.addTrailers({ "grpc-status": "0" });
  request.resume().on("end", () => response.end(SERVING));
});
server.listen(Number(port), "127.0.0.1");
