# A container image of one server. It reads /etc/photon/SERVICE.toml, and keeps its data in /var/lib/SERVICE.
{
  cacert,
  dockerTools,
  photoncloud,
  service,
}:
let
  # Whom images without users commonly run as.
  user = "65532";
  data = "/var/lib/${service}";
in
dockerTools.buildLayeredImage {
  name = "photoncloud/${service}";
  tag = photoncloud.version;
  contents = [
    cacert
    photoncloud
  ];
  # A new volume takes over the folder's owner.
  fakeRootCommands = ''
    mkdir -p .${data}
    chown ${user}:${user} .${data}
    chmod 700 .${data}
  '';
  config = {
    User = "${user}:${user}";
    Env = [ "SSL_CERT_FILE=/etc/ssl/certs/ca-bundle.crt" ];
    Entrypoint = [ "/bin/${service}" ];
    Cmd = [
      "serve"
      "--config"
      "/etc/photon/${service}.toml"
    ];
    Volumes.${data} = { };
  };
}
