//! Tests of cloning from a template. The guests have no operating system, so the identity handshake is
//! skipped.

use super::*;

impl Fixture {
    /// Starts a guest and saves it as a template.
    async fn template(&self, spec: &GuestSpec) -> Template {
        let memory = memory::create_memfd(u64::from(spec.memory_mib) << 20).unwrap();
        let shared = Memory { file: memory.try_clone().unwrap(), is_template: true };
        let guest = self.hypervisor.start_with_memory(spec, Some(shared)).await.unwrap();
        let dir = self.temp_dir.path().join("template");
        guest_dir::create_private_dir(&dir).unwrap();
        assert!(self.hypervisor.load_template(spec, &dir).await.unwrap().is_none());
        fs::copy(&spec.disks[0].path, dir.join(TEMPLATE_DISK)).unwrap();
        self.hypervisor.save_template(&guest, memory, &dir).await.unwrap();
        self.hypervisor.load_template(spec, &dir).await.unwrap().unwrap()
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn uninitialized_clone_resumes_but_is_not_adopted() {
    let fixture = Fixture::new().await;
    let spec = GuestSpec { disks: vec![fixture.disk()], ..examples::guest_spec() };
    let template = fixture.template(&spec).await;
    let clone = GuestSpec { id: Uuid::now_v7(), disks: vec![fixture.disk()], ..spec.clone() };
    assert!(fixture.hypervisor.is_new(clone.id).unwrap());
    assert!(fixture.hypervisor.is_compatible(&clone, &template).unwrap());
    let with_balloon = GuestSpec { has_balloon: true, ..clone.clone() };
    assert!(fixture.hypervisor.is_compatible(&template.base_spec(&with_balloon), &template).unwrap());
    let guest = fixture.hypervisor.start_with_memory(&clone, Some(template.memory().unwrap())).await.unwrap();
    guest.monitor().load_device_state(template.state().unwrap()).await.unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Paused);
    guest.add_disk(&fixture.disk()).await.unwrap();
    guest.resume().await.unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);
    assert!(!fixture.hypervisor.is_new(clone.id).unwrap());

    // Adoption kills the clone.
    assert!(fixture.hypervisor.adopt(clone.id).await.unwrap().is_none());
    assert_eq!(guest.wait_for_exit().await, GuestExit::Killed);
    // A guest that has run before must boot normally, as must one that differs from the template.
    assert!(fixture.hypervisor.start_clone(&clone, &template).await.unwrap().is_none());
    // Drop the handle, because QEMU accepts only one QMP connection.
    drop(fixture.hypervisor.start(&clone).await.unwrap());
    let guest = fixture.hypervisor.adopt(clone.id).await.unwrap().unwrap();
    guest.power_off().await.unwrap();
    for other in [GuestSpec { memory_mib: 128, ..clone.clone() }, GuestSpec { disks: Vec::new(), ..clone }] {
        assert!(!fixture.hypervisor.is_compatible(&other, &template).unwrap());
    }
}
