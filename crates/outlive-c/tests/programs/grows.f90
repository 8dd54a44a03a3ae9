! Prints the size and the used part of a heap that has grown, in MiB.
program grows
  use iso_c_binding
  use outlive
  integer(c_size_t), parameter :: mib = 2_c_size_t**20
  type(outlive_heap) :: heap
  type(outlive_heap_info) :: info
  call heap%own('grows', size=mib, owner='solver', max_size=3*mib)
  if (.not. c_associated(heap%root('u', 2*mib))) stop 1
  info = heap%status()
  print '(i0, 1x, i0, 2l2)', info%size/mib, info%used/mib, info%is_full, info%is_connected
end program
