# An instance with a volume, and a bucket. ../README.md lists the prerequisites.

provider "aws" {
  profile           = "photon"
  s3_use_path_style = true

  # There is no STS or IAM.
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true

  default_tags {
    tags = { team = "shop" }
  }
}

data "aws_ami" "debian" {
  owners     = ["self"]
  name_regex = "^debian$"
}

data "aws_subnet" "shop" {
  tags = { Name = "shop" }
}

data "aws_security_group" "web" {
  name = "web"
}

resource "aws_key_pair" "ada" {
  key_name   = "ada"
  public_key = file("ada.pub")
}

resource "aws_instance" "web" {
  ami                    = data.aws_ami.debian.id
  instance_type          = "t2.nano"
  key_name               = aws_key_pair.ada.key_name
  subnet_id              = data.aws_subnet.shop.id
  vpc_security_group_ids = [data.aws_security_group.web.id]
  user_data              = "#!/bin/sh\nmkdir -p /tmp/hello\n"
  tags                   = { Name = "web" }

  root_block_device {
    volume_size = 4
    volume_type = "gp3"
  }
}

resource "aws_ebs_volume" "data" {
  availability_zone = aws_instance.web.availability_zone
  size              = 1
}

resource "aws_volume_attachment" "data" {
  device_name = "/dev/sdf"
  volume_id   = aws_ebs_volume.data.id
  instance_id = aws_instance.web.id
}

resource "aws_s3_bucket" "assets" {
  bucket = "assets"
}
