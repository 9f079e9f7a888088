//! The kinds of fixes, each with the `photon` command that has its effect.

macro_rules! kinds {
    ($($variant:ident $name:literal $command:literal,)*) => {
        /// What a [`Fix`](crate::Fix) does.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum FixKind {
            $(#[doc = concat!("`photon ", $command, "`")] $variant,)*
        }

        impl FixKind {
            /// All kinds of this release.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The value of [`Fix::kind`](crate::Fix::kind).
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The words after `photon`. An upper-case word stands for the argument with that name in lower case.
            /// `...` splits the argument at spaces, and an option in brackets is omitted without its argument.
            pub fn command(self) -> &'static str {
                match self {
                    $(Self::$variant => $command,)*
                }
            }
        }
    };
}

kinds! {
    // The cloud.
    EndMaintenance "end_maintenance" "node maintenance NODE --cancel",
    RemoveNode "remove_node" "node remove NAME",
    AddVoter "add_voter" "token create --join --voter",
    AddBackupTarget "add_backup_target" "backup target add NAME LOCATION",
    AddBackupSchedule "add_backup_schedule" "backup schedule NAME",
    ResumeBackups "resume_backups" "backup resume NAME",
    TestChannel "test_channel" "notify test",

    // FlashDNS.
    CreateZone "create_zone" "dns zone create ZONE",
    AssignZone "assign_zone" "dns zone assign ZONE PROJECT",
    UnassignZone "unassign_zone" "dns zone unassign ZONE",
    GrantDomain "grant_domain" "dns domain grant DOMAIN PROJECT",
    CreateRecord "create_record" "dns record create ZONE NAME TYPE DATA...",
    UpdateRecord "update_record" "dns record update ZONE NAME TYPE DATA...",

    // LightningSTOR.
    RemoveDisk "remove_disk" "storage disk remove DISK",
    ResumeReplication "resume_replication" "storage replication resume --all",
    SetScheme "set_scheme" "storage scheme SCHEME",
    ReduceRedundancy "reduce_redundancy" "storage scheme SCHEME --reduce-redundancy",
    LimitS3Requests "limit_s3_requests" "project limit PROJECT --s3-requests LIMIT",

    // PrismNET. The two kinds that allow traffic also have `protocol`, `port` (or the ICMP type) and `prefix`.
    AllowIngress "allow_ingress" "net group allow GROUP TRAFFIC --from PEER",
    AllowEgress "allow_egress" "net group allow GROUP TRAFFIC --to PEER",
    EnableNetwork "enable_network" "net update NETWORK --state on",
    CreateSubnet "create_subnet" "net subnet create NETWORK CIDR",
    EnablePort "enable_port" "net port update PORT --state on",
    SetSecurityGroup "set_security_group" "net port update PORT --group GROUP",
    AllowAddresses "allow_addresses" "net port update PORT --allow-address PAIRS",
    PlugPort "plug_port" "net plug PORT --namespace NAMESPACE",
    UnplugPort "unplug_port" "net unplug PORT",
    ShowPort "show_port" "net port show PORT",
    ListPorts "list_ports" "net port list",
    ListNetworkPorts "list_network_ports" "net port list NETWORK",
    CreateRouter "create_router" "net router create NAME --subnet FIRST --subnet SECOND",
    CreateGateway "create_gateway" "net router create NAME --subnet SUBNET --external NETWORK",
    SetGateway "set_gateway" "net router update ROUTER --external NETWORK",
    EnableRouter "enable_router" "net router update ROUTER --state on",
    ConnectSubnet "connect_subnet" "net router connect ROUTER SUBNET",
    ConnectSubnetAtPort "connect_subnet_at_port" "net router connect ROUTER SUBNET --port PORT",
    ShowRouter "show_router" "net router show ROUTER",
    CreateFloatingIp "create_floating_ip" "net floating-ip create --port PORT",
    EnableEncryption "enable_encryption" "net encryption enable",
    CloseNodeAccess "close_node_access" "net access close",
    SetUplink "set_uplink" "net access uplink NODE DEVICE",
    AllowDestination "allow_destination" "net access allow ADDRESS TRAFFIC --for PROJECT",
    LimitNetwork "limit_network" "project limit PROJECT [--tracked-connections TRACKED_CONNECTION] \
        [--nat-connections NAT_CONNECTION] [--s3-connections S3_CONNECTION] \
        [--dns-connections DNS_CONNECTION] [--metadata-connections METADATA_CONNECTION] \
        [--service-packets SERVICE_PACKET]",

    // FiberLB.
    AddSite "add_site" "lb site add HOST --member ADDRESS:PORT",
    EnableBalancer "enable_balancer" "lb update BALANCER --state on",
    PublishName "publish_name" "lb update BALANCER --dns-name NAME",
    CreateListener "create_listener" "lb listener create BALANCER PORT --pool POOL",
    CreateHttpsListener "create_https_listener" "lb listener create BALANCER PORT --pool POOL --certificate CERTIFICATE",
    EnableListener "enable_listener" "lb listener update LISTENER --state on",
    SetPool "set_pool" "lb listener update LISTENER --pool POOL",
    SetAllowlist "set_allowlist" "lb listener update LISTENER --allow CIDRS",
    SetCertificate "set_certificate" "lb listener update LISTENER --certificate NAME",
    AddSniCertificate "add_sni_certificate" "lb listener update LISTENER --sni-certificate CERTIFICATE",
    RemoveSniCertificate "remove_sni_certificate" "lb listener update LISTENER --remove-sni-certificate CERTIFICATE",
    DisablePolicy "disable_policy" "lb policy update LISTENER POLICY --state off",
    DeletePolicy "delete_policy" "lb policy delete LISTENER POLICY",
    SetRuleAllowlist "set_rule_allowlist" "lb access update LISTENER NAME --allow CIDRS",
    SetRuleDenylist "set_rule_denylist" "lb access update LISTENER NAME --deny CIDRS",
    DeleteAccessRule "delete_access_rule" "lb access delete LISTENER NAME",
    EnablePool "enable_pool" "lb pool update POOL --state on",
    AddMember "add_member" "lb member add POOL ADDRESS:PORT",
    RemoveMember "remove_member" "lb member remove POOL MEMBER",
    EnableMember "enable_member" "lb member update POOL MEMBER --state on",
    StopDraining "stop_draining" "lb member update POOL MEMBER --weight 1",
    EnableAcme "enable_acme" "lb acme enable",
    SetAcmeHosts "set_acme_hosts" "lb certificate update CERTIFICATE --acme HOSTS",
    ReplaceCertificate "replace_certificate" "lb certificate update CERTIFICATE --certificate FILE --key KEY_FILE",

    // PlasmaVMC.
    StartInstance "start_instance" "vm start INSTANCE",
    ResumeInstance "resume_instance" "vm resume INSTANCE",
    ForceStop "force_stop" "vm stop INSTANCE --now",
    ForceRestart "force_restart" "vm restart INSTANCE --now",
    DetachInterface "detach_interface" "vm network detach INSTANCE MAC",
}
