# The container image of a service, or of `photon`. Apart from `Env`, its configuration must agree with xtask/xtask/src/image.rs.
{
  bzip2,
  cacert,
  dockerTools,
  gzip,
  lib,
  photoncloud,
  program ? service,
  qemu-utils,
  # The earlier name of `program`.
  service ? null,
  xz,
  zstd,
}:
let
  # The usual ID in images without a user database.
  user = "65532:65532";
  dataDir = "/var/lib/${program}";
  isService = lib.elem program photoncloud.services;

  # In a container, PlasmaVMC imports images but runs no instances.
  tools.plasmavmc = [
    bzip2
    gzip
    qemu-utils
    xz
    zstd
  ];

  ports = {
    chainfire = [ "2379/tcp" "2380/tcp" "7946/tcp" "7946/udp" ];
    fiberlb = [ "7203/tcp" "9876/tcp" ];
    flaredb = [ "7001/tcp" ];
    flashdns = [ "53/tcp" "53/udp" "7201/tcp" ];
    lightningstor = [ "7202/tcp" "9000/tcp" ];
    plasmavmc = [ "7205/tcp" "8773/tcp" ];
    prismnet = [ "7204/tcp" "9696/tcp" "4789/udp" ];
  };

  serve = [
    "serve"
    "--config"
    "/etc/photon/${program}.toml"
  ];
  serviceConfig = {
    Cmd = serve;
    ExposedPorts = lib.genAttrs ports.${program} (_port: { });
    Healthcheck = {
      Test = [ "CMD" "/${program}" ] ++ serve ++ [ "--check-ready" ];
      # In nanoseconds.
      Interval = 10 * 1000 * 1000 * 1000;
    };
    Volumes.${dataDir} = { };
  };
in
dockerTools.buildLayeredImage {
  name = "photoncloud/${program}";
  tag = photoncloud.version;
  contents = [ cacert photoncloud ] ++ map lib.getBin (tools.${program} or [ ]);
  fakeRootCommands = ''
    ln -s bin/${program} ${program}
  ''
  # A new volume inherits the directory's owner.
  + lib.optionalString isService ''
    mkdir -p .${dataDir}
    chown ${user} .${dataDir}
    chmod 700 .${dataDir}
  '';
  config = {
    User = user;
    Env = [
      "PATH=/bin"
      "SSL_CERT_FILE=/etc/ssl/certs/ca-bundle.crt"
    ];
    Entrypoint = [ "/${program}" ];
    Labels = {
      "org.opencontainers.image.title" = program;
      "org.opencontainers.image.version" = photoncloud.version;
    };
  }
  // lib.optionalAttrs isService serviceConfig;
}
